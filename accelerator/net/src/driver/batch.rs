//! Many datagrams in one system call: `sendmmsg` and `recvmmsg`, with segmentation and receive offload.

use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::os::fd::AsRawFd;

use socket2::{SockAddr, SockAddrStorage, Socket};

use crate::{Event, Outbox, Report};

pub(super) const RECEIVE_SLOTS: usize = 8;
/// Holds the longest datagram, so none is truncated.
pub(super) const SLOT_LENGTH: usize = 1 << 16;
const SEND_SLOTS: usize = 16;
const SEGMENTS_MAX: usize = 64;
const SEGMENTED_BYTES_MAX: usize = 65_000;

/// A control message that carries a segment length.
#[repr(C)]
struct Control {
    header: libc::cmsghdr,
    data: [u8; 8],
}

/// The arguments of one call. The headers point into the other arrays, so it must not move once it is linked.
struct Call<const N: usize> {
    headers: [libc::mmsghdr; N],
    vectors: [libc::iovec; N],
    controls: [Control; N],
    addresses: [SockAddrStorage; N],
}

impl<const N: usize> Call<N> {
    fn new() -> Self {
        // SAFETY: all fields are C structures of integers and pointers, for which zero is valid.
        unsafe { std::mem::zeroed() }
    }

    fn fill(&mut self, slot: usize, bytes: *mut u8, length: usize, has_control: bool) {
        self.vectors[slot] = libc::iovec { iov_base: bytes.cast(), iov_len: length };
        let header = &mut self.headers[slot].msg_hdr;
        header.msg_namelen = size_of::<SockAddrStorage>() as u32;
        header.msg_iovlen = 1;
        header.msg_controllen = if has_control { size_of::<Control>() as _ } else { 0 };
    }

    fn link(&mut self) -> *mut libc::mmsghdr {
        for slot in 0..N {
            let header = &mut self.headers[slot].msg_hdr;
            header.msg_name = (&raw mut self.addresses[slot]).cast();
            header.msg_iov = &raw mut self.vectors[slot];
            header.msg_control = (&raw mut self.controls[slot]).cast();
        }
        self.headers.as_mut_ptr()
    }
}

/// Passes waiting datagrams to `handle`. Returns whether there may be more.
pub(super) fn receive(socket: &Socket, buffer: &mut [u8], mut handle: impl FnMut(SocketAddr, &[u8])) -> bool {
    let mut call = Call::<RECEIVE_SLOTS>::new();
    for (slot, bytes) in buffer.as_chunks_mut::<SLOT_LENGTH>().0.iter_mut().enumerate() {
        call.fill(slot, bytes.as_mut_ptr(), bytes.len(), true);
    }
    // SAFETY: every pointer leads into `call` or `buffer`, with its true length, and both outlive the call.
    let count =
        unsafe { libc::recvmmsg(socket.as_raw_fd(), call.link(), RECEIVE_SLOTS as u32, 0, std::ptr::null_mut()) };
    // An unconnected UDP socket has no lasting errors: any of them means that nothing was read.
    for (slot, address) in call.addresses.into_iter().enumerate().take(count.max(0) as usize) {
        let (header, Control { header: control, data: [a, b, c, d, ..] }) = (&call.headers[slot], &call.controls[slot]);
        // SAFETY: the kernel wrote an address of this length.
        let Some(from) = unsafe { SockAddr::new(address, header.msg_hdr.msg_namelen) }.as_socket() else { continue };
        let bytes = &buffer[slot * SLOT_LENGTH..][..header.msg_len as usize];
        if (control.cmsg_level, control.cmsg_type) == (libc::SOL_UDP, libc::UDP_GRO) {
            bytes
                .chunks(i32::from_ne_bytes([*a, *b, *c, *d]).max(1) as usize)
                .for_each(|datagram| handle(from, datagram));
        } else {
            handle(from, bytes);
        }
    }
    count == RECEIVE_SLOTS as i32
}

/// How many leading datagrams the kernel can cut from one buffer: equally long, except that the last may be shorter.
fn segment_count(entries: &[(SocketAddr, Range<usize>)]) -> usize {
    let length = entries[0].1.len();
    let most = (SEGMENTED_BYTES_MAX / length.max(1)).clamp(1, SEGMENTS_MAX);
    let continues = |pair: &&[(SocketAddr, Range<usize>)]| {
        let ((to, last), (next_to, next)) = (&pair[0], &pair[1]);
        to == next_to && last.end == next.start && last.len() == length && (1..=length).contains(&next.len())
    };
    1 + entries.windows(2).take(most - 1).take_while(continues).count()
}

/// Sends some leading entries in one call; returns how many.
fn send_some(
    socket: &Socket,
    bytes: &[u8],
    entries: &[(SocketAddr, Range<usize>)],
    offload: bool,
) -> io::Result<usize> {
    let mut call = Call::<SEND_SLOTS>::new();
    let (mut ends, mut slots) = ([0; SEND_SLOTS + 1], 0);
    while slots < SEND_SLOTS
        && let rest @ [(to, first), ..] = &entries[ends[slots]..]
    {
        let count = if offload { segment_count(rest) } else { 1 };
        let bytes = &bytes[first.start..rest[count - 1].1.end];
        let control = &mut call.controls[slots];
        (control.header.cmsg_level, control.header.cmsg_type) = (libc::SOL_UDP, libc::UDP_SEGMENT);
        control.header.cmsg_len = (size_of::<libc::cmsghdr>() + size_of::<u16>()) as _;
        control.data[..2].copy_from_slice(&(first.len() as u16).to_ne_bytes());
        call.addresses[slots] = SockAddr::from(*to).as_storage();
        call.fill(slots, bytes.as_ptr().cast_mut(), bytes.len(), count > 1);
        ends[slots + 1] = ends[slots] + count;
        slots += 1;
    }
    // SAFETY: every pointer leads into `call` or `bytes`, with its true length. The kernel only reads the payloads.
    let sent = unsafe { libc::sendmmsg(socket.as_raw_fd(), call.link(), slots as u32, 0) };
    usize::try_from(sent).map(|sent| ends[sent]).map_err(|_| io::Error::last_os_error())
}

/// Empties the outbox, except for what the socket buffer has no room for. A failure affects only its own destination.
pub(super) fn send(socket: &Socket, outbox: &mut Outbox, offload: &mut bool, report: &mut Report) {
    let mut done = 0;
    while let rest @ [(peer, first), ..] = &outbox.entries[done..] {
        let mut sent = send_some(socket, &outbox.bytes, rest, *offload);
        if *offload
            && segment_count(rest) > 1
            && sent.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::WouldBlock)
        {
            // Offload is to blame only if the same datagrams pass without it.
            sent = send_some(socket, &outbox.bytes, rest, false);
            *offload = sent.is_err();
            report.counts.offload_refused += u64::from(sent.is_ok());
        }
        match sent {
            Ok(count) => {
                report.counts.packets_sent += count as u64;
                report.counts.bytes_sent += rest[..count].iter().map(|(_, range)| range.len() as u64).sum::<u64>();
                done += count;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                outbox.entries.drain(..done);
                return;
            }
            Err(error) => {
                let text = if error.raw_os_error() == Some(libc::EMSGSIZE) {
                    format!("a datagram of {} bytes is too long for the path; lower mtu", first.len())
                } else {
                    format!("cannot send: {error}")
                };
                report.emit(Event::Error { peer: *peer, text });
                report.counts.send_failed += 1;
                done += 1;
            }
        }
    }
    outbox.clear();
}
