//! The network of the chaos test loses the packets that it is told to.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorumkv_chaos::testbed::{Harm, Network, Owner, between, ip, within};

/// The deadline for a packet that should arrive.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for a packet that should be dropped.
const LOST: Duration = Duration::from_millis(300);

/// Whether a packet arrives. One that should arrive is resent, in case of an unrelated loss.
fn arrives(from: &UdpSocket, to: &UdpSocket, within: Duration) -> Result<bool> {
    to.set_read_timeout(Some(Duration::from_millis(100)))?;
    let started = Instant::now();
    while started.elapsed() < within {
        from.send_to(b"x", to.local_addr()?)?;
        match to.recv(&mut [0; 9]) {
            Ok(_) => return Ok(true),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(false)
}

#[test]
fn cuts_are_directional() -> Result<()> {
    let owner = Owner::new()?;
    let network = Network::new(&owner)?;
    let (mut places, mut sockets) = (Vec::new(), Vec::new());
    for number in 0..3 {
        let namespace = owner.named(&format!("n{number}"));
        ip(&format!("netns add {namespace}"))?;
        let place = network.join(&namespace, number + 1)?;
        let address = SocketAddr::from((network.address(place), 0));
        places.push(place);
        sockets.push(within(&namespace, || UdpSocket::bind(address))??);
    }
    let arrives = |from: usize, to: usize, within| arrives(&sockets[from], &sockets[to], within);
    for (from, to) in [(0, 1), (1, 0), (1, 2), (2, 0)] {
        ensure!(arrives(from, to, DELIVERY_TIMEOUT)?, "nothing was cut from {from} to {to}");
    }
    network.harm(Harm::Cut, &[(places[0], places[1])])?;
    ensure!(!arrives(0, 1, LOST)?, "what was cut arrives");
    ensure!(
        arrives(1, 0, DELIVERY_TIMEOUT)? && arrives(0, 2, DELIVERY_TIMEOUT)?,
        "another direction is cut as well"
    );
    // Two faults cut the same link: healing the first must not restore it.
    let both = between(&places[..1], &places[1..]);
    network.harm(Harm::Cut, &both)?;
    network.heal(Harm::Cut, &[(places[0], places[1])])?;
    ensure!(!arrives(0, 1, LOST)? && !arrives(2, 0, LOST)?, "what is still cut arrives");
    ensure!(arrives(1, 2, DELIVERY_TIMEOUT)?, "another direction is cut as well");
    network.heal(Harm::Cut, &both)?;
    ensure!(
        network.is_whole() && arrives(0, 1, DELIVERY_TIMEOUT)? && arrives(2, 0, DELIVERY_TIMEOUT)?,
        "it does not heal"
    );
    network.harm(Harm::Lossy, &both)?;
    let sent = 60;
    let to = sockets[1].local_addr()?;
    (0..sent).try_for_each(|_| sockets[0].send_to(b"x", to).map(drop))?;
    let arrived = (0..sent).take_while(|_| sockets[1].recv(&mut [0; 9]).is_ok()).count();
    ensure!((20..sent).contains(&arrived), "of {sent} packets {arrived} arrived");
    Ok(())
}
