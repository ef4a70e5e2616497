//! Addresses that are printed for people to open in a browser.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// The *bad ports* of the Fetch standard, to which no browser connects.
const BAD_PORTS: &[u16] = &[
    1, 7, 9, 11, 13, 15, 17, 19, 20, 21, 22, 23, 25, 37, 42, 43, 53, 69, 77, 79, 87, 95, 101, 102, 103, 104,
    109, 110, 111, 113, 115, 117, 119, 123, 135, 137, 139, 143, 161, 179, 389, 427, 465, 512, 513, 514, 515,
    526, 530, 531, 532, 540, 548, 554, 556, 563, 587, 601, 636, 989, 990, 993, 995, 1719, 1720, 1723, 2049,
    3659, 4045, 4190, 5060, 5061, 6000, 6566, 6665, 6666, 6667, 6668, 6669, 6679, 6697, 10080,
];

/// Whether browsers refuse the port of `SCHEME://HOST:PORT`.
#[must_use]
pub fn is_blocked(origin: &str) -> bool {
    origin.rsplit(':').next().and_then(|port| port.parse().ok()).is_some_and(|port| BAD_PORTS.contains(&port))
}

/// The link to a listener of this machine, with advice if browsers refuse it.
#[must_use]
pub fn to_listener(scheme: &str, mut address: SocketAddr) -> String {
    // Browsers refuse the address of all interfaces too.
    match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    let origin = format!("{scheme}://{address}");
    let advice =
        if is_blocked(&origin) { " (browsers refuse this port: use curl, or another port)" } else { "" };
    format!("{origin}/{advice}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_opens_in_a_browser_or_says_that_it_does_not() {
        let link = |address: &str| to_listener("http", address.parse().unwrap());
        assert_eq!(link("0.0.0.0:8080"), "http://127.0.0.1:8080/");
        assert_eq!(link("[::]:6001"), "http://[::1]:6001/");
        assert!(link("127.0.0.1:6000").contains("use curl") && link("[::1]:10080").contains("use curl"));
    }
}
