//! Opening the listening sockets.

use std::{
    io,
    net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener},
};

use crate::{config::ListenAddress, runtime::sockets};

/// An address cannot be listened on.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// Someone else has it.
    #[error("port {} is in use: cannot listen on {address}", address.port())]
    InUse { address: SocketAddr },
    #[error("cannot listen on {address}")]
    Other {
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
}

/// Opens a listening socket for each address.
///
/// # Errors
///
/// [`ListenError`] of the first that fails; the others are closed again.
pub fn bind(addresses: &[ListenAddress]) -> Result<Vec<TcpListener>, ListenError> {
    addresses
        .iter()
        .map(|&address| {
            listen(address).map_err(|source| {
                let address = address.socket;
                match source.kind() {
                    io::ErrorKind::AddrInUse => ListenError::InUse { address },
                    _ => ListenError::Other { address, source },
                }
            })
        })
        .collect()
}

/// Opens `[::]` for IPv6 alone where another program has the port for IPv4: earlier releases never took IPv4 there.
fn listen(address: ListenAddress) -> io::Result<TcpListener> {
    let opened = sockets::listen(address);
    let is_in_use = |error: &io::Error| error.kind() == io::ErrorKind::AddrInUse;
    let is_any = address.socket.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED);
    if address.only_ipv6 || !is_any || !opened.as_ref().is_err_and(is_in_use) {
        return opened;
    }
    let ipv6 = ListenAddress {
        only_ipv6: true,
        ..address
    };
    // Where that fails too, another program has both.
    let Ok(listener) = sockets::listen(ipv6) else {
        return opened;
    };
    tracing::warn!(
        address = %address.socket,
        "listening on IPv6 only: another process uses the port on IPv4"
    );
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beside_another_program_with_ipv4_any_address_is_that_of_ipv6() {
        if TcpListener::bind("[::]:0").is_err() {
            return; // Some containers have no IPv6.
        }
        let ipv4 = TcpListener::bind("0.0.0.0:0").unwrap();
        let any = SocketAddr::new(
            Ipv6Addr::UNSPECIFIED.into(),
            ipv4.local_addr().unwrap().port(),
        );
        let ipv6 = bind(&[any.into()]).unwrap();
        assert_eq!(ipv6[0].local_addr().unwrap(), any);
        let error = bind(&[any.into()]).unwrap_err();
        assert!(matches!(error, ListenError::InUse { .. }), "{error}");
        drop((ipv4, ipv6));

        let both = bind(&[SocketAddr::new(any.ip(), 0).into()]).unwrap();
        let error = bind(&[both[0].local_addr().unwrap().into()]).unwrap_err();
        assert!(matches!(error, ListenError::InUse { .. }), "{error}");
    }

    #[test]
    fn a_port_in_use_is_named() {
        let free: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let first = bind(&[free.into()]).unwrap();
        let address = first[0].local_addr().unwrap();
        let error = bind(&[address.into()]).unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with(&format!("port {} is in use", address.port()))
        );
    }
}
