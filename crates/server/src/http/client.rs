//! Identifies a client by its IP address, for the limits per client.
//!
//! Only the socket's address counts. A header such as `X-Forwarded-For` is the client's to choose.

use std::net::{IpAddr, Ipv6Addr};

tokio::task_local! {
    /// The client of the TCP connection that the running task serves. Unlike a request extension, it also covers the
    /// API calls that the dashboard makes for that client.
    pub(crate) static CLIENT: Client;
}

/// An IPv4 address or an IPv6 /64 network, since one IPv6 host can use any address of its network.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Client(IpAddr);

impl Client {
    pub(crate) fn at(address: IpAddr) -> Self {
        Self(match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        })
    }

    /// Returns `None` outside a TCP connection.
    pub(crate) fn current() -> Option<Self> {
        CLIENT.try_with(|client| *client).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::Client;

    #[test]
    fn a_client_is_an_ipv4_address_or_an_ipv6_network() {
        let at = |text: &str| Client::at(text.parse().expect("an address"));
        assert_eq!(at("2001:db8::1"), at("2001:db8::ffff:2"));
        assert_ne!(at("2001:db8::1"), at("2001:db8:0:1::1"));
        assert_eq!(at("::ffff:192.0.2.1"), at("192.0.2.1"));
        assert_ne!(at("::ffff:192.0.2.1"), at("::ffff:192.0.2.2"));
    }
}
