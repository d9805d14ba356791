//! Size limits of everything on the wire, with their reasons.

/// The maximum key length. Redis allows 512 MiB, which is not used in practice, and a key is copied
/// more often than a value.
pub const KEY_BYTES_MAX: usize = 64 << 10;

/// The maximum length of a value's metadata, which only the native protocol sets. The length is
/// stored in one byte.
pub const META_BYTES_MAX: usize = 255;

/// The maximum value length, unless configured lower.
pub const VALUE_BYTES_MAX: usize = 64 << 20;

/// Values of at least this size are stored out of line and shared by reference, so that neither
/// writers nor readers copy them. Copying this much takes about 25 us.
pub const LONG_VALUE_BYTES_MIN: usize = 256 << 10;

/// The maximum size of a command: the largest value, the largest key, and room for names.
pub const COMMAND_BYTES_MAX: usize = VALUE_BYTES_MAX + KEY_BYTES_MAX + (64 << 10);

/// The maximum number of arguments of a command, as in Redis. The size limit is reached long
/// before, since each argument takes at least six bytes.
pub const COMMAND_ARGUMENTS_MAX: usize = i32::MAX as usize;

/// The target size of a frame between nodes. A frame is larger only if a single item is.
pub const FRAME_BYTES_TARGET: usize = 256 << 10;

/// The maximum size of a frame between nodes: the largest item plus overhead.
pub const FRAME_BYTES_MAX: usize = COMMAND_BYTES_MAX + FRAME_BYTES_TARGET + (64 << 10);

/// The maximum size of a request or reply between nodes, so that it fits a frame with its header.
pub const BODY_BYTES_MAX: usize = FRAME_BYTES_MAX - (64 << 10);

/// A reply of at least this size to another node is offered, and sent only when the requester has
/// capacity for it. The extra round trip takes as long as sending this much. Small in simulations,
/// so that they exercise it.
pub const OFFERED_BYTES_MIN: usize = if cfg!(feature = "few-slots") { 12 } else { 256 << 10 };

/// The maximum number of elements of a collection that is packed into its entry, as in Redis. Small
/// in simulations.
pub const PACKED_ELEMENTS_MAX: usize = if cfg!(feature = "few-slots") { 4 } else { 128 };

/// A slot of at least this size is offered as a diff. Below it, the extra messages would cost more
/// than they save. Small in simulations.
pub const DIFFED_SLOT_BYTES_MIN: usize = if cfg!(feature = "few-slots") { 1 } else { 1 << 10 };

/// The entries that one round trip of a comparison covers: about a millisecond of work. Small in
/// simulations.
pub const LISTING_BYTES_TARGET: usize = if cfg!(feature = "few-slots") { 256 } else { 1 << 20 };

/// The records of a diff that are applied in one turn. Small in simulations.
pub const DIFF_PART_BYTES_TARGET: usize = if cfg!(feature = "few-slots") { 64 } else { 1 << 20 };

/// The maximum size of a replicated change: what fits in a frame.
pub const CHANGE_BYTES_MAX: usize = COMMAND_BYTES_MAX;

/// The maximum number of segments of a message. Piccolo writes few, since each doubles in size.
pub const FRAME_SEGMENTS_MAX: usize = 64;

/// The maximum length of a value inside a frame of the native protocol. A longer value follows its
/// frame as raw bytes.
pub const INLINE_BYTES_MAX: usize = 64 << 10;

/// The maximum number of requests or replies in one frame of the native protocol.
pub const FRAME_ITEMS_MAX: usize = 16 << 10;

/// The maximum size of a native client's first frame, which is read before authentication.
pub const HELLO_BYTES_MAX: usize = 4 << 10;

/// The maximum number of nodes in a topology that is sent to clients.
pub const NODES_MAX: usize = 4096;

/// The maximum size of a request on the ordinary link between nodes. A larger one takes the bulk
/// link, so that it does not delay small ones.
pub const ORDINARY_BYTES_MAX: usize = 64 << 10;

/// The maximum size of a gossip datagram. It fits one Ethernet frame with IPv6 and tunnel headers.
pub const DATAGRAM_BYTES_MAX: usize = 1400;

/// The maximum length of a node's name.
pub const NAME_BYTES_MAX: usize = 64;

/// The maximum number of voters of a slot.
pub const VOTERS_MAX: usize = 5;

/// Oldest and newest version of the protocol between nodes that this build speaks.
pub const PROTOCOL: (u16, u16) = (1, 1);

const _: () = assert!(ORDINARY_BYTES_MAX < FRAME_BYTES_TARGET);
const _: () = assert!(INLINE_BYTES_MAX < FRAME_BYTES_TARGET);
const _: () = assert!(BODY_BYTES_MAX > COMMAND_BYTES_MAX);
const _: () = assert!(FRAME_BYTES_MAX > COMMAND_BYTES_MAX + FRAME_BYTES_TARGET);
