import CNghttp2
import NIOCore

/// The state that nghttp2's callbacks read and change. It has one address for the life of the session and is accessed
/// through it alone: the exclusivity checks of class properties cost a quarter of the processor time when messages are
/// small.
struct CallbackState {
  typealias Stream = UnsafeMutablePointer<StreamState>

  /// A frame to submit. Callbacks must not call nghttp2, so `HTTP2Session` submits these later.
  enum PendingFrame {
    case trailers(StreamID)
    case reset(StreamID, HTTP2ErrorCode)
  }

  /// A part of the output: a range of `scratch`, or a buffer of a stream's queue.
  enum Piece {
    case scratch(Range<Int>)
    case shared(ByteBuffer)
  }

  let role: HTTP2Session.Role
  let settings: HTTP2Settings
  private(set) var streams: [StreamID: Stream] = [:]
  /// The stream of the last lookup: most calls concern the same one.
  private var recent: (id: StreamID, stream: Stream)?
  private var events: [HTTP2Event] = []
  var pendingFrames: [PendingFrame] = []
  var counts = FrameCounts()
  /// The number of bytes queued on all streams.
  private(set) var queuedBytes = 0
  /// The memory that the queues of all streams hold.
  private(set) var retainedBytes = 0
  /// Credit of the connection for bytes that nobody will consume.
  var unreturnedCredit = 0
  /// The sum of `StreamState.unconsumed`.
  var unconsumed: Int = 0

  // Receiving.
  private var incoming = ByteBuffer()
  private var incomingBase: UnsafeRawPointer?
  private var gathered = ByteBuffer()
  private var gatheredFor: StreamID?
  private(set) var headersOf: StreamID?
  private var fields: [HeaderField] = []
  private var fieldBytes = 0
  private var recentFields = RecentFields()
  private(set) var invalidFrames = 0
  /// nghttp2's description of the last violation.
  var diagnosis = ""
  /// Whether we ended the session ourselves: its GOAWAY is then no failure to report.
  var isClosing = false

  // Sending.
  private var scratch = ByteBuffer()
  private var scratchStart = 0
  private var scratchGuess = 512
  private var pieces: [Piece] = []
  private(set) var outputBytes = 0
  private var outputLimit = 0
  private(set) var isPaused = false

  init(role: HTTP2Session.Role, settings: HTTP2Settings) {
    self.role = role
    self.settings = settings
  }

  // MARK: Streams

  mutating func stream(_ id: StreamID) -> Stream? {
    if let recent, recent.id == id { return recent.stream }
    guard let found = streams[id] else { return nil }
    recent = (id, found)
    return found
  }

  mutating func open(_ id: StreamID, isAnnounced: Bool) -> Stream {
    let stream = Stream.allocate(capacity: 1)
    stream.initialize(to: StreamState(id, isAnnounced: isAnnounced))
    adopt(stream, as: id)
    return stream
  }

  mutating func adopt(_ stream: Stream, as id: StreamID) {
    streams[id] = stream
    recent = (id, stream)
  }

  mutating func close(_ id: StreamID, _ code: HTTP2ErrorCode) {
    guard let stream = streams.removeValue(forKey: id) else { return }
    recent = nil
    if headersOf == id { headersOf = nil }
    unreturnedCredit += stream.pointee.unconsumed
    unconsumed -= stream.pointee.unconsumed
    changeQueue(of: stream) { $0.discardQueue() }
    if stream.pointee.isAnnounced { emit(.streamClosed(id, code)) }
    stream.deinitialize(count: 1)
    stream.deallocate()
  }

  mutating func closeAll() {
    for stream in streams.values {
      stream.deinitialize(count: 1)
      stream.deallocate()
    }
    streams = [:]
    recent = nil
  }

  // MARK: Events

  mutating func emit(_ event: HTTP2Event) {
    flushGathered()
    events.append(event)
  }

  mutating func takeEvents() -> [HTTP2Event] {
    flushGathered()
    guard !events.isEmpty else { return [] }
    let taken = events
    events = []
    events.reserveCapacity(min(taken.count, 64))
    return taken
  }

  private mutating func flushGathered() {
    guard let id = gatheredFor else { return }
    gatheredFor = nil
    events.append(.data(id, gathered))
    gathered = ByteBuffer()
  }

  // MARK: Receiving

  mutating func beginReceiving(_ bytes: ByteBuffer, at base: UnsafeRawPointer?) {
    incoming = bytes
    incomingBase = base
  }

  mutating func endReceiving() {
    flushGathered()
    incoming = ByteBuffer()
    incomingBase = nil
  }

  /// Handles DATA payload, which lies in the buffer being received.
  ///
  /// A slice keeps the complete receive buffer alive. So only payload of at least a sixteenth of the buffer becomes a
  /// slice, and smaller payload is copied together: unconsumed bytes hold at most 16 times their own size.
  mutating func received(_ id: StreamID, _ bytes: UnsafeRawBufferPointer) {
    guard let stream = stream(id), stream.pointee.reportsEvents else {
      unreturnedCredit += bytes.count
      return
    }
    stream.pointee.unconsumed += bytes.count
    unconsumed += bytes.count
    if let base = incomingBase, let start = bytes.baseAddress, bytes.count >= incoming.storageCapacity / 16,
      let slice = incoming.getSlice(at: incoming.readerIndex + (start - base), length: bytes.count)
    {
      emit(.data(id, slice))
      return
    }
    if gatheredFor != id {
      flushGathered()
      gatheredFor = id
    }
    gathered.writeBytes(bytes)
  }

  mutating func beginHeaders(_ id: StreamID, isRequest: Bool) {
    if isRequest { _ = open(id, isAnnounced: false) }
    headersOf = id
    fields = []
    // Requests of most clients have nine fields; the sections of a response have fewer.
    fields.reserveCapacity(12)
    fieldBytes = 0
  }

  /// The field that determines the form of the response. It is kept even if the section is too long.
  private static let contentType = "content-type"

  /// - Returns: false when the section exceeds its limit so far that the connection must end.
  mutating func receivedField(_ id: StreamID, _ name: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer)
    -> Bool
  {
    fieldBytes += name.count + value.count + HeaderField.entryOverhead
    if fieldBytes > settings.headerListBytes {
      fields.removeAll { $0.name != Self.contentType }
      guard fields.isEmpty, value.count <= 64, name.elementsEqual(Self.contentType.utf8) else {
        return fieldBytes <= settings.headerListBytes * HTTP2Settings.headerListCut
      }
    }
    fields.append(recentFields.field(at: fields.count, name, value))
    return true
  }

  mutating func receivedHeaders(_ id: StreamID, isRequest: Bool) {
    headersOf = nil
    let section = fields
    fields = []
    guard let stream = stream(id), !stream.pointee.isReset else { return }
    if isRequest { stream.pointee.isAnnounced = true }
    if fieldBytes > settings.headerListBytes {
      if stream.pointee.isAnnounced {
        emit(.headersTooLong(id, contentType: section[first: Self.contentType], bytes: fieldBytes))
      }
    } else if isRequest {
      emit(.headers(id, section))
    } else if role == .server {
      if stream.pointee.isAnnounced { emit(.trailers(id, section)) }
    } else if let status = section[first: ":status"] {
      if !status.hasPrefix("1") { emit(.headers(id, section)) }
    } else {
      emit(.trailers(id, section))
    }
  }

  mutating func remoteEnded(_ id: StreamID) {
    guard let stream = stream(id) else { return }
    stream.pointee.hasRemoteEnded = true
    if stream.pointee.reportsEvents { emit(.remoteEnded(id)) }
  }

  /// - Returns: false when the peer has sent too many invalid frames.
  mutating func receivedInvalidFrame() -> Bool {
    invalidFrames += 1
    return invalidFrames <= settings.invalidFrames
  }

  // MARK: Sending

  mutating func changeQueue(of stream: Stream, _ change: (inout StreamState) -> Void) {
    let before = (stream.pointee.queuedBytes, stream.pointee.retainedBytes)
    change(&stream.pointee)
    queueChanged(of: stream, before)
  }

  private mutating func queueChanged(of stream: Stream, _ before: (queued: Int, retained: Int)) {
    queuedBytes += stream.pointee.queuedBytes - before.queued
    retainedBytes += stream.pointee.retainedBytes - before.retained
  }

  mutating func beginOutput(limit: Int) {
    (outputBytes, outputLimit, isPaused) = (0, limit, false)
  }

  /// Copies bytes of a frame, which are valid only until the next call into nghttp2.
  mutating func output(_ bytes: UnsafeRawBufferPointer) {
    if scratch.storageCapacity == 0 { scratch = ByteBufferAllocator().buffer(capacity: scratchGuess) }
    scratch.writeBytes(bytes)
    outputBytes += bytes.count
  }

  /// - Returns: false when the output is full: sending then pauses.
  mutating func outputData(_ header: UnsafeRawBufferPointer, _ count: Int, of stream: Stream) -> Bool {
    output(header)
    counts.sentData += 1
    let before = (stream.pointee.queuedBytes, stream.pointee.retainedBytes)
    let hasRoom = stream.pointee.dequeue(count, lowWater: settings.sendQueueLowWater) { slice in
      endScratchPiece()
      pieces.append(.shared(slice))
      outputBytes += slice.readableBytes
    } copy: { bytes in
      outputBytes += scratch.writeImmutableBuffer(bytes)
    }
    queueChanged(of: stream, before)
    if hasRoom { emit(.writable(stream.pointee.id)) }
    isPaused = isOutputFull
    return !isPaused
  }

  var isOutputFull: Bool { outputBytes >= outputLimit }

  private mutating func endScratchPiece() {
    guard scratch.writerIndex > scratchStart else { return }
    pieces.append(.scratch(scratchStart..<scratch.writerIndex))
    scratchStart = scratch.writerIndex
  }

  mutating func takeOutput() -> HTTP2Output? {
    guard outputBytes > 0 else { return nil }
    endScratchPiece()
    let copied = scratch
    scratchGuess = min(max(copied.readableBytes, 512), 64 << 10)
    scratch = ByteBuffer()
    scratchStart = 0
    var buffers: [ByteBuffer] = []
    buffers.reserveCapacity(pieces.count)
    for piece in pieces {
      switch piece {
      case .shared(let buffer): buffers.append(buffer)
      case .scratch(let range):
        if let slice = copied.getSlice(at: range.lowerBound, length: range.count) { buffers.append(slice) }
      }
    }
    pieces.removeAll(keepingCapacity: true)
    return HTTP2Output(buffers: buffers, byteCount: outputBytes, hasMore: isOutputFull)
  }
}
