import DequeModule
import NIOCore

/// One open stream: its send queue, and how much received payload is not consumed yet.
///
/// It has one address from opening to closing, so that nghttp2's data source can point to it.
struct StreamState {
  let id: StreamID
  /// Bytes to send, oldest first.
  private var queue = Deque<ByteBuffer>()
  private(set) var queuedBytes = 0
  /// The part of the queue's first buffer that has been sent. Its memory is held until the rest has been sent.
  private var partlySentBytes = 0
  /// The memory that the queue holds.
  var retainedBytes: Int { queuedBytes + partlySentBytes }
  /// Whether the queue's last buffer was allocated here and is not shared: small writes are appended to it.
  private var isTailOurs = false
  /// Whether the writer must wait for `HTTP2Event.writable`.
  private var isFull = false
  /// Whether only `trailers` or the end of the stream follow the queue.
  var isFinishing = false
  var trailers: [HeaderField]?
  /// Whether the header section of our request or response was submitted to nghttp2.
  var hasSubmittedHeaders = false
  /// Whether the data source had nothing to send and waits for `nghttp2_session_resume_data`.
  var isDeferred = false
  /// Bytes delivered as events whose credit has not been returned.
  var unconsumed = 0
  /// Bytes by which the stream's receive window exceeds the initial one.
  var windowGrowth: Int = 0
  /// The number of payload bytes sent so far.
  private(set) var sentBytes: UInt64 = 0
  /// Whether the application knows the stream.
  var isAnnounced: Bool
  var hasRemoteEnded = false
  var isReset = false

  /// Shorter buffers are copied, since a queue entry of their own costs more.
  static let referenceBytes = 2 << 10
  /// A buffer with this many bytes takes no more small writes, so that it never exceeds 64 KiB.
  private static let gatherBytes = 62 << 10 - MessagePrefix.size

  init(_ id: StreamID, isAnnounced: Bool) {
    self.id = id
    self.isAnnounced = isAnnounced
  }

  /// Whether the application still receives events about what the peer sends.
  var reportsEvents: Bool { isAnnounced && !isReset }

  /// Queues `bytes`, preceded by `prefix` if they are a gRPC message.
  mutating func enqueue(_ bytes: ByteBuffer, prefix: MessagePrefix?, highWater: Int) {
    let count = bytes.readableBytes
    if count >= Self.referenceBytes {
      if let prefix { gather(prefix, ByteBuffer()) }
      queue.append(bytes)
      queuedBytes += count
      isTailOurs = false
    } else if count > 0 || prefix != nil {
      gather(prefix, bytes)
    }
    if queuedBytes >= highWater { isFull = true }
  }

  /// Copies a few bytes to the end of the queue.
  private mutating func gather(_ prefix: MessagePrefix?, _ bytes: ByteBuffer) {
    if !isTailOurs || queue[queue.count - 1].readableBytes >= Self.gatherBytes {
      // The first buffer grows as needed. Once one is full, the next is allocated at full size.
      let capacity = isTailOurs ? Self.gatherBytes + Self.referenceBytes : bytes.readableBytes + 256
      queue.append(ByteBufferAllocator().buffer(capacity: capacity))
      isTailOurs = true
    }
    let maximum = MessagePrefix.size + bytes.readableBytes
    queuedBytes += queue[queue.count - 1].writeWithUnsafeMutableBytes(minimumWritableBytes: maximum) { room in
      let start = prefix?.store(to: room) ?? 0
      return bytes.withUnsafeReadableBytes { bytes in
        if let from = bytes.baseAddress {
          (room.baseAddress! + start).copyMemory(from: from, byteCount: bytes.count)
        }
        return start + bytes.count
      }
    }
  }

  /// Removes `count` bytes from the queue, in order: long runs are passed to `slice`, short ones to `copy`.
  ///
  /// - Returns: whether a writer was waiting and may continue.
  mutating func dequeue(
    _ count: Int, lowWater: Int, slice: (ByteBuffer) -> Void, copy: (ByteBuffer) -> Void
  ) -> Bool {
    var left = count
    while left > 0 {
      let size = min(left, queue[0].readableBytes)
      guard let piece = queue[0].readSlice(length: size) else { break }
      let isDrained = queue[0].readableBytes == 0
      if size >= Self.referenceBytes {
        slice(piece)
        // The slice shares the tail's storage: appending to it now would copy all of it.
        if queue.count == 1 { isTailOurs = false }
      } else {
        copy(piece)
      }
      partlySentBytes += size
      if isDrained {
        if queue.count == 1 { isTailOurs = false }
        queue.removeFirst()
        partlySentBytes = 0
      }
      left -= size
    }
    queuedBytes -= count
    sentBytes += UInt64(count)
    guard isFull, queuedBytes <= lowWater else { return false }
    isFull = false
    return true
  }

  /// Discards the bytes that were not sent.
  mutating func discardQueue() {
    queue.removeAll()
    (queuedBytes, partlySentBytes, isTailOurs) = (0, 0, false)
  }
}
