//! The system calls of sockets. There is only TCP over IPv4, and no socket blocks.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddrV4};

use anyhow::{Context, Result};
use nix::errno::Errno;
use nix::libc;

use crate::Host;
use crate::Kernel;
use crate::ProcessId;
use crate::handles::{Descriptor, ObjectId};
use crate::network::{Segment, Socket, State};
use crate::outcome::{DONE, Outcome, count, fail};
use crate::tracee::Call;

/// The bits of a socket's type that are no flags.
const TYPE_MASK: i32 = 0xf;

impl Kernel {
    pub(crate) fn socket(&mut self, process: ProcessId, call: &Call) -> Result<Outcome> {
        if (call.int(0), call.int(1) & TYPE_MASK) != (libc::AF_INET, libc::SOCK_STREAM) {
            return Ok(fail(Errno::EAFNOSUPPORT));
        }
        let socket = self.add_socket(Socket::new(self.processes[process.0].host));
        if !self.register(process, call.execute()?, Descriptor::Socket(socket)) {
            self.close_socket(socket);
        }
        Ok(Outcome::Continue)
    }

    /// Handlers of signals wake tokio through such a pair.
    pub(crate) fn socket_pair(&mut self, process: ProcessId, call: &Call) -> Result<Outcome> {
        if call.execute()? == 0 {
            let host = self.processes[process.0].host;
            let [one, other] = [(); 2].map(|()| self.add_socket(Socket::new(host)));
            for (offset, own, peer) in [(0, one, other), (4, other, one)] {
                self.socket_mut(own).state = State::Connected(peer);
                let number = i32::from_le_bytes(call.tracee.read_array(call.arguments[3] + offset)?);
                self.register(process, number.into(), Descriptor::Socket(own));
            }
        }
        Ok(Outcome::Continue)
    }

    /// Handles a call if its first argument is a socket.
    pub(crate) fn socket_call(&mut self, process: ProcessId, call: &Call) -> Result<Option<Outcome>> {
        let Some(&Descriptor::Socket(id)) = self.processes[process.0].descriptors.get(&call.int(0)) else {
            return Ok(None);
        };
        let (Socket { host, local, remote, .. }, buffer) =
            (self.socket_mut(id), [(call.arguments[1], call.size(2))]);
        let (host, local, remote) = (*host, *local, *remote);
        Ok(Some(match call.number {
            libc::SYS_sendto => self.send(id, call, &buffer)?,
            libc::SYS_sendmsg => {
                let (tracee, message) = (call.tracee, call.arguments[1]);
                let buffers =
                    tracee.read_buffers(tracee.read_u64(message + 16)?, tracee.read_u64(message + 24)?)?;
                self.send(id, call, &buffers)?
            }
            libc::SYS_recvfrom => self.receive(id, call, &buffer, call.int(3) & libc::MSG_PEEK != 0)?,
            libc::SYS_bind => self.bind(id, host, read_address(call)?),
            libc::SYS_listen => {
                self.socket_mut(id).state = State::Listening(VecDeque::new(), call.size(1).min(4096));
                DONE
            }
            libc::SYS_accept4 => self.accept(process, id, call)?,
            libc::SYS_connect => {
                let address = read_address(call)?;
                let is_own = address.ip().is_loopback() || address.ip().is_unspecified();
                let mut hosts = (0..self.hosts.len()).filter_map(|host| host.try_into().ok().map(Host));
                let to = if is_own { Some(host) } else { hosts.find(|host| host.address() == *address.ip()) };
                self.connect(id, to.with_context(|| format!("no host has {address}"))?, address);
                fail(Errno::EINPROGRESS)
            }
            libc::SYS_getsockname => write_address(call, local)?,
            libc::SYS_getpeername => match (&self.socket_mut(id).state, remote) {
                (State::Connected(_), Some((_, address))) => write_address(call, address)?,
                _ => fail(Errno::ENOTCONN),
            },
            libc::SYS_getsockopt if (call.int(1), call.int(2)) == (libc::SOL_SOCKET, libc::SO_ERROR) => {
                let error = self.socket_mut(id).error.take().map_or(0, |error| error as i32);
                call.tracee.write(call.arguments[3], &error.to_le_bytes())?;
                DONE
            }
            libc::SYS_getsockopt => Outcome::Continue,
            libc::SYS_shutdown if matches!(self.socket_mut(id).state, State::Connected(_)) => {
                self.socket_mut(id).is_shut_down = true;
                self.send_segment(id, Segment::Fin);
                DONE
            }
            libc::SYS_shutdown => fail(Errno::ENOTCONN),
            _ => return Ok(None),
        }))
    }

    pub(crate) fn send(&mut self, id: ObjectId, call: &Call, buffers: &[(u64, usize)]) -> Result<Outcome> {
        let socket = self.socket_mut(id);
        if !matches!(socket.state, State::Connected(_)) || socket.is_shut_down {
            return Ok(fail(socket.error.take().unwrap_or(Errno::EPIPE)));
        }
        if socket.room() == 0 {
            return Ok(fail(Errno::EAGAIN));
        }
        let mut bytes = Vec::new();
        for &(address, length) in buffers {
            bytes.extend(call.tracee.read(address, length.min(socket.room() - bytes.len()))?);
        }
        let length = bytes.len();
        socket.unread_bytes += length;
        self.digest.update(&bytes);
        self.send_segment(id, Segment::Data(bytes));
        Ok(count(length))
    }

    pub(crate) fn receive(
        &mut self,
        id: ObjectId,
        call: &Call,
        buffers: &[(u64, usize)],
        is_peek: bool,
    ) -> Result<Outcome> {
        let socket = self.socket_mut(id);
        if socket.received.is_empty() {
            return Ok(match socket.error.take() {
                Some(error) => fail(error),
                None if socket.has_ended || matches!(socket.state, State::Broken) => DONE,
                None => fail(Errno::EAGAIN),
            });
        }
        let (bytes, mut taken) = (socket.received.make_contiguous(), 0);
        for &(address, length) in buffers {
            let end = bytes.len().min(taken + length);
            call.tracee.write(address, &bytes[taken..end])?;
            taken = end;
        }
        if !is_peek {
            socket.received.drain(..taken);
            if let State::Connected(peer_id) = socket.state
                && let Some(peer) = self.objects.sockets.get_mut(&peer_id)
            {
                let was_full = peer.room() == 0;
                peer.unread_bytes -= taken;
                if was_full {
                    self.notify(peer_id);
                }
            }
        }
        Ok(count(taken))
    }

    fn bind(&mut self, id: ObjectId, host: Host, mut address: SocketAddrV4) -> Outcome {
        if address.port() == 0 {
            address.set_port(self.free_port(host));
        }
        if !(address.ip().is_unspecified() || address.ip().is_loopback() || *address.ip() == host.address()) {
            return fail(Errno::EADDRNOTAVAIL);
        }
        if self.listener(host, address).is_some() {
            return fail(Errno::EADDRINUSE);
        }
        self.socket_mut(id).local = address;
        DONE
    }

    fn accept(&mut self, process: ProcessId, listener: ObjectId, call: &Call) -> Result<Outcome> {
        let State::Listening(waiting, _) = &mut self.socket_mut(listener).state else {
            return Ok(fail(Errno::EINVAL));
        };
        if waiting.is_empty() {
            return Ok(fail(Errno::EAGAIN));
        }
        // Linux counts and numbers the descriptor.
        let arguments = [libc::AF_INET, libc::SOCK_STREAM, 0].map(|number| number.cast_unsigned().into());
        let result = call.execute_instead(libc::SYS_socket, arguments)?;
        if result >= 0 {
            let id = waiting.pop_front().expect("one waits");
            self.register(process, result, Descriptor::Socket(id));
            write_address(call, self.socket_mut(id).remote.expect("it is connected").1)?;
        }
        Ok(Outcome::Continue)
    }
}

/// Reads the `sockaddr_in` of the second argument.
fn read_address(call: &Call) -> Result<SocketAddrV4> {
    let [_, _, high, low, address @ ..] = call.tracee.read_array::<8>(call.arguments[1])?;
    Ok(SocketAddrV4::new(Ipv4Addr::from(address), u16::from_be_bytes([high, low])))
}

/// Writes a `sockaddr_in` to the second argument, and its length to the third.
fn write_address(call: &Call, address: SocketAddrV4) -> Result<Outcome> {
    let family = u16::try_from(libc::AF_INET)?.to_le_bytes();
    let bytes = [&family[..], &address.port().to_be_bytes(), &address.ip().octets(), &[0; 8]].concat();
    if call.arguments[1] != 0 {
        call.tracee.write(call.arguments[1], &bytes)?;
        call.tracee.write(call.arguments[2], &u32::try_from(bytes.len())?.to_le_bytes())?;
    }
    Ok(DONE)
}
