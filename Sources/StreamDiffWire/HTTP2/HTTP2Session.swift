import CNghttp2
public import NIOCore

/// One HTTP/2 connection (RFC 9113) on libnghttp2, without a socket. `receive` takes bytes and `takeEvents` returns
/// what they mean; requests and payload are submitted, and `takeOutput` returns the bytes to send. Used from one
/// event loop.
///
/// After `receive`, and after each submission, pump: while the socket is writable, write the result of `takeOutput`.
/// Then call `takeEvents` (sending also closes streams and drains queues), then close the socket if `isFinished`.
/// Calls for a closed stream have no effect.
public final class HTTP2Session {
  public enum Role: Sendable { case server, client }

  private let handle: OpaquePointer
  private let state: UnsafeMutablePointer<CallbackState>

  /// - Throws: `.outOfMemory`.
  public init(_ role: Role, settings: HTTP2Settings = HTTP2Settings()) throws(WireError) {
    let state = UnsafeMutablePointer<CallbackState>.allocate(capacity: 1)
    state.initialize(to: CallbackState(role: role, settings: settings))
    do {
      handle = try Self.makeSession(role, settings, state)
    } catch {
      state.deinitialize(count: 1)
      state.deallocate()
      throw error
    }
    self.state = state
    try announce(role, settings)
  }

  deinit {
    nghttp2_session_del(handle)
    state.pointee.closeAll()
    state.deinitialize(count: 1)
    state.deallocate()
  }

  private static func makeSession(
    _ role: Role, _ settings: HTTP2Settings, _ state: UnsafeMutablePointer<CallbackState>
  ) throws(WireError) -> OpaquePointer {
    var option: OpaquePointer?
    var handle: OpaquePointer?
    let table = Callbacks.make()
    defer { nghttp2_session_callbacks_del(table) }
    try check(nghttp2_option_new(&option))
    defer { nghttp2_option_del(option) }
    // The window is updated when bytes are consumed, so that a slow reader slows the sender.
    nghttp2_option_set_no_auto_window_update(option, 1)
    nghttp2_option_set_no_closed_streams(option, 1)
    // The library's own limit would report INTERNAL_ERROR; the caller decides by `FrameCounts` instead.
    nghttp2_option_set_stream_reset_rate_limit(option, UInt64(Int32.max), UInt64(Int32.max))
    try check(
      role == .server
        ? nghttp2_session_server_new2(&handle, table, state, option)
        : nghttp2_session_client_new2(&handle, table, state, option))
    guard let handle, table != nil else { throw WireError(.outOfMemory, "no HTTP/2 session") }
    return handle
  }

  private func announce(_ role: Role, _ settings: HTTP2Settings) throws(WireError) {
    func entry(_ id: nghttp2_settings_id, _ value: Int) -> nghttp2_settings_entry {
      nghttp2_settings_entry(settings_id: Int32(id.rawValue), value: UInt32(clamping: value))
    }
    let entries = [
      role == .server
        ? entry(NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, settings.maxConcurrentStreams)
        : entry(NGHTTP2_SETTINGS_ENABLE_PUSH, 0),
      entry(NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, settings.streamWindow),
      entry(NGHTTP2_SETTINGS_MAX_FRAME_SIZE, settings.maxReceivedFrame),
      entry(NGHTTP2_SETTINGS_MAX_HEADER_LIST_SIZE, settings.headerListBytes),
    ]
    try Self.check(nghttp2_submit_settings(handle, 0, entries, entries.count))
    // SETTINGS changes the windows of streams only (RFC 9113 §6.9.2).
    try Self.check(
      nghttp2_session_set_local_window_size(handle, 0, 0, Int32(clamping: settings.connectionWindow)))
  }

  private static func check(_ code: Int32) throws(WireError) {
    guard code != 0 else { return }
    throw error(code)
  }

  private static func error(_ code: Int32, _ detail: String = "") -> WireError {
    let text = String(cString: nghttp2_strerror(code)) + (detail.isEmpty ? "" : ": \(detail)")
    return WireError(code == NGHTTP2_ERR_NOMEM.rawValue ? .outOfMemory : .malformed, text)
  }

  // MARK: Bytes and events

  /// Processes bytes from the socket. Payload events are slices of `bytes`.
  ///
  /// - Throws: when the connection must end. Pump once more, to send the GOAWAY with the reason, and close it.
  ///   Violations that nghttp2 handles by itself appear as `HTTP2Event.failed` and `isFinished` instead.
  public func receive(_ bytes: ByteBuffer) throws(WireError) {
    let count = bytes.withUnsafeReadableBytes { raw in
      state.pointee.beginReceiving(bytes, at: raw.baseAddress)
      return nghttp2_session_mem_recv(handle, raw.baseAddress?.assumingMemoryBound(to: UInt8.self), raw.count)
    }
    state.pointee.endReceiving()
    guard count >= 0 else { throw terminationError(Int32(count)) }
    try submitPending()
    guard nghttp2_session_get_outbound_queue_size(handle) <= state.pointee.settings.outboundFrames else {
      terminate(.enhanceYourCalm)
      throw WireError(
        .tooLarge, "over \(state.pointee.settings.outboundFrames) frames are queued: the peer does not read")
    }
  }

  /// Ends the connection after an error of nghttp2, and describes the error.
  private func terminationError(_ code: Int32) -> WireError {
    guard code == NGHTTP2_ERR_CALLBACK_FAILURE.rawValue else {
      let floods = [NGHTTP2_ERR_FLOODED, NGHTTP2_ERR_TOO_MANY_CONTINUATIONS].map { Int32($0.rawValue) }
      terminate(floods.contains(code) ? .enhanceYourCalm : .protocolError)
      return Self.error(code, state.pointee.diagnosis)
    }
    terminate(.enhanceYourCalm)
    let settings = state.pointee.settings
    return state.pointee.invalidFrames > settings.invalidFrames
      ? WireError(.malformed, "over \(settings.invalidFrames) invalid frames")
      : WireError(
        .tooLarge,
        "a header section over \(HTTP2Settings.headerListCut) times \(settings.headerListBytes) bytes")
  }

  /// Returns the events since the last call, in order.
  public func takeEvents() -> [HTTP2Event] { state.pointee.takeEvents() }

  /// Returns the counts of unproductive frames since the last call.
  public func takeFrameCounts() -> FrameCounts { exchange(&state.pointee.counts, with: FrameCounts()) }

  /// Returns the next bytes for the socket: complete frames, about `limit` bytes in total.
  ///
  /// - Returns: `nil` when there is nothing to send now.
  public func takeOutput(limit: Int = 1 << 20) throws(WireError) -> HTTP2Output? {
    state.pointee.beginOutput(limit: limit)
    while !state.pointee.isOutputFull {
      var bytes: UnsafePointer<UInt8>?
      let count = nghttp2_session_mem_send(handle, &bytes)
      if count > 0 {
        state.pointee.output(UnsafeRawBufferPointer(start: bytes, count: count))
      } else if count < 0 {
        throw Self.error(Int32(count), state.pointee.diagnosis)
      } else {
        guard !state.pointee.isPaused, try submitPending() else { break }
      }
    }
    return state.pointee.takeOutput()
  }

  /// Whether neither side has anything left to send: close the socket then.
  public var isFinished: Bool {
    nghttp2_session_want_read(handle) == 0 && nghttp2_session_want_write(handle) == 0
  }

  /// Submits the frames, and returns the flow-control credit, that callbacks have recorded.
  ///
  /// - Returns: whether there may be more to send now.
  @discardableResult
  private func submitPending() throws(WireError) -> Bool {
    if state.pointee.unreturnedCredit > 0 {
      try Self.check(nghttp2_session_consume_connection(handle, state.pointee.unreturnedCredit))
      state.pointee.unreturnedCredit = 0
    }
    guard !state.pointee.pendingFrames.isEmpty else { return false }
    let frames = state.pointee.pendingFrames
    state.pointee.pendingFrames = []
    for frame in frames {
      switch frame {
      case .trailers(let id):
        guard let trailers = state.pointee.stream(id)?.pointee.trailers else { continue }
        try submit(trailers) { nghttp2_submit_trailer(handle, id.rawValue, $0, $1) }
      case .reset(let id, let code): reset(id, code)
      }
    }
    return true
  }

  // MARK: Streams

  /// Opens a stream. The request is sent when the peer's SETTINGS_MAX_CONCURRENT_STREAMS permits.
  ///
  /// - Throws: `.unavailable` after a GOAWAY or when stream numbers are used up; `.tooLarge` for more than 64 KiB
  ///   of fields.
  public func submitRequest(_ headers: [HeaderField], endStream: Bool = false) throws(WireError) -> StreamID {
    guard acceptsRequests else { throw WireError(.unavailable, "the connection accepts no more requests") }
    // The data source needs the stream's address before nghttp2 names the stream.
    let stream = CallbackState.Stream.allocate(capacity: 1)
    var id: Int32 = 0
    do throws(WireError) {
      try submit(headers) { fields, count in
        Self.withProvider(endStream ? nil : stream) { provider in
          id = nghttp2_submit_request(handle, nil, fields, count, provider, nil)
          return min(id, 0)
        }
      }
    } catch {
      stream.deallocate()
      throw error
    }
    stream.initialize(to: StreamState(StreamID(id), isAnnounced: true))
    stream.pointee.hasSubmittedHeaders = true
    stream.pointee.isFinishing = endStream
    state.pointee.adopt(stream, as: StreamID(id))
    return StreamID(id)
  }

  /// Sends the header section of a response; with `endStream` it is the complete response.
  ///
  /// - Throws: `.tooLarge` for more than 64 KiB of fields.
  public func submitResponse(
    _ headers: [HeaderField], on id: StreamID, endStream: Bool = false
  ) throws(WireError) {
    guard let stream = state.pointee.stream(id), !stream.pointee.isReset else { return }
    precondition(!stream.pointee.hasSubmittedHeaders, "a second response on \(id)")
    try submit(headers) { fields, count in
      Self.withProvider(endStream ? nil : stream) { provider in
        nghttp2_submit_response(handle, id.rawValue, fields, count, provider)
      }
    }
    stream.pointee.hasSubmittedHeaders = true
    stream.pointee.isFinishing = endStream
  }

  /// Queues payload. Long buffers are sent without a copy, short ones are copied together.
  public func write(_ bytes: ByteBuffer, on id: StreamID) { enqueue(bytes, prefix: nil, on: id) }

  /// Queues one gRPC message: its prefix, then `message`.
  public func writeMessage(_ message: ByteBuffer, on id: StreamID) {
    enqueue(message, prefix: MessagePrefix(length: message.readableBytes), on: id)
  }

  private func enqueue(_ bytes: ByteBuffer, prefix: MessagePrefix?, on id: StreamID) {
    guard let stream = writable(id) else { return }
    let highWater = state.pointee.settings.sendQueueHighWater
    state.pointee.changeQueue(of: stream) { $0.enqueue(bytes, prefix: prefix, highWater: highWater) }
    resume(stream)
  }

  /// Ends our side of the stream once its queue has been sent: with trailers, or with the last DATA frame.
  public func finish(_ id: StreamID, trailers: [HeaderField]? = nil) {
    guard let stream = writable(id) else { return }
    stream.pointee.isFinishing = true
    stream.pointee.trailers = trailers
    resume(stream)
  }

  private func writable(_ id: StreamID) -> CallbackState.Stream? {
    guard let stream = state.pointee.stream(id), !stream.pointee.isReset else { return nil }
    precondition(stream.pointee.hasSubmittedHeaders, "payload before the response on \(id)")
    precondition(!stream.pointee.isFinishing, "payload after the end of \(id)")
    return stream
  }

  private func resume(_ stream: CallbackState.Stream) {
    guard stream.pointee.isDeferred else { return }
    stream.pointee.isDeferred = false
    // It fails only for a stream that is closing, and then there is nothing to resume.
    _ = nghttp2_session_resume_data(handle, stream.pointee.id.rawValue)
  }

  /// Ends the stream in both directions at once and discards its queue. `streamClosed` follows.
  public func reset(_ id: StreamID, _ code: HTTP2ErrorCode) {
    guard let stream = state.pointee.stream(id), !stream.pointee.isReset else { return }
    stream.pointee.isReset = true
    state.pointee.changeQueue(of: stream) { $0.discardQueue() }
    _ = nghttp2_submit_rst_stream(handle, 0, id.rawValue, code.rawValue)
  }

  /// Returns flow-control credit for consumed payload: the peer may send as much again. The rest is returned when the
  /// stream closes.
  public func consumed(_ bytes: Int, on id: StreamID) {
    guard bytes > 0, let stream = state.pointee.stream(id) else { return }
    precondition(
      bytes <= stream.pointee.unconsumed, "\(bytes) consumed of \(stream.pointee.unconsumed) on \(id)")
    stream.pointee.unconsumed -= bytes
    state.pointee.unconsumed -= bytes
    if stream.pointee.hasRemoteEnded {
      _ = nghttp2_session_consume_connection(handle, bytes)
    } else {
      _ = nghttp2_session_consume(handle, id.rawValue, bytes)
      let received = nghttp2_session_get_stream_effective_recv_data_length(handle, id.rawValue)
      let window = initialStreamWindow + stream.pointee.windowGrowth
      announceCredit(Int(received) - stream.pointee.unconsumed, of: window, on: id.rawValue)
    }
    let held = state.pointee.unconsumed + state.pointee.unreturnedCredit
    announceCredit(
      Int(nghttp2_session_get_effective_recv_data_length(handle)) - held,
      of: Int(nghttp2_session_get_effective_local_window_size(handle)), on: 0)
  }

  /// nghttp2 announces credit when half of a window is consumed, which leaves the peer only the other half for the link. An
  /// update for no more than the received bytes does not change the window's size.
  private func announceCredit(_ bytes: Int, of window: Int, on id: Int32) {
    guard bytes >= max(window / 8, 64 << 10) else { return }
    _ = nghttp2_submit_window_update(handle, 0, id, Int32(clamping: bytes))
  }

  package var initialStreamWindow: Int { state.pointee.settings.streamWindow }

  /// Lets a stream have `growth` more unconsumed bytes than at first. The connection's window keeps the largest such growth.
  package func widenWindow(of id: StreamID, by growth: Int) {
    guard let stream = state.pointee.stream(id), !stream.pointee.hasRemoteEnded, !stream.pointee.isReset,
      growth > stream.pointee.windowGrowth
    else { return }
    stream.pointee.windowGrowth = growth
    _ = nghttp2_session_set_local_window_size(
      handle, 0, id.rawValue, Int32(clamping: initialStreamWindow + growth))
    let connection = Int32(clamping: state.pointee.settings.connectionWindow + growth)
    guard connection > nghttp2_session_get_effective_local_window_size(handle) else { return }
    _ = nghttp2_session_set_local_window_size(handle, 0, 0, connection)
  }

  /// The number of bytes written to the stream and not sent yet.
  public func queuedBytes(on id: StreamID) -> Int { state.pointee.stream(id)?.pointee.queuedBytes ?? 0 }

  /// The number of bytes written and not sent yet, over all streams.
  public var queuedBytes: Int { state.pointee.queuedBytes }

  /// The memory that the queues of all streams hold. A buffer that was sent in part still counts in full.
  public var retainedBytes: Int { state.pointee.retainedBytes }

  /// The number of payload bytes sent so far. If it does not rise while bytes are queued, the peer does not read.
  public func sentBytes(on id: StreamID) -> UInt64 { state.pointee.stream(id)?.pointee.sentBytes ?? 0 }

  public func isOpen(_ id: StreamID) -> Bool { state.pointee.stream(id) != nil }

  public var openStreams: Int { state.pointee.streams.count }

  // MARK: The connection

  public func ping(_ payload: UInt64) {
    withUnsafeBytes(of: payload.bigEndian) { bytes in
      _ = nghttp2_submit_ping(handle, 0, bytes.baseAddress?.assumingMemoryBound(to: UInt8.self))
    }
  }

  /// Announces a GOAWAY (RFC 9113 §6.8). Call `goAway` a round trip later, so that requests in flight are not lost.
  /// Servers only.
  public func shutdownNotice() { _ = nghttp2_submit_shutdown_notice(handle) }

  /// Refuses new streams; open ones continue.
  public func goAway(_ code: HTTP2ErrorCode = .noError, _ debug: String = "") {
    state.pointee.isClosing = true
    let text = Array(debug.utf8)
    let last = nghttp2_session_get_last_proc_stream_id(handle)
    _ = nghttp2_submit_goaway(handle, 0, last, code.rawValue, text, text.count)
  }

  /// Sends GOAWAY and nothing else. The session is finished once it has been sent.
  public func terminate(_ code: HTTP2ErrorCode) {
    state.pointee.isClosing = true
    _ = nghttp2_session_terminate_session(handle, code.rawValue)
  }

  /// Whether a client may submit another request.
  public var acceptsRequests: Bool { nghttp2_session_check_request_allowed(handle) != 0 }

  public var peerMaxConcurrentStreams: Int {
    Int(nghttp2_session_get_remote_settings(handle, NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS))
  }

  /// Whether a header section has begun and not ended. It should not take long.
  public var isReceivingHeaders: Bool { state.pointee.headersOf != nil }

  // MARK: Calling nghttp2

  /// Calls `body` with a data source for `stream`, which nghttp2 copies; with `nil` if there is no payload.
  private static func withProvider(
    _ stream: CallbackState.Stream?, _ body: (UnsafePointer<nghttp2_data_provider>?) -> Int32
  ) -> Int32 {
    guard let stream else { return body(nil) }
    let source = nghttp2_data_source(ptr: stream)
    return withUnsafePointer(to: nghttp2_data_provider(source: source, read_callback: Callbacks.source), body)
  }

  /// Calls `body` with `headers` in nghttp2's form, which it copies.
  private func submit(
    _ headers: [HeaderField], _ body: (UnsafePointer<nghttp2_nv>?, Int) -> Int32
  ) throws(WireError) {
    let bytes = headers.reduce(0) { $0 + $1.name.utf8.count + $1.value.utf8.count }
    guard bytes <= 64 << 10 else {
      throw WireError(.tooLarge, "\(bytes) bytes of header fields exceed 65536")
    }
    let code = withUnsafeTemporaryAllocation(byteCount: max(bytes, 1), alignment: 1) { text in
      withUnsafeTemporaryAllocation(of: nghttp2_nv.self, capacity: max(headers.count, 1)) { fields in
        var end = 0
        func copy(_ string: String) -> (UnsafeMutablePointer<UInt8>?, Int) {
          var string = string
          return string.withUTF8 { bytes in
            let room = UnsafeMutableRawBufferPointer(rebasing: text[end...])
            room.copyMemory(from: UnsafeRawBufferPointer(bytes))
            end += bytes.count
            return (room.baseAddress?.assumingMemoryBound(to: UInt8.self), bytes.count)
          }
        }
        for (index, header) in headers.enumerated() {
          let (name, value) = (copy(header.name), copy(header.value))
          fields.initializeElement(
            at: index,
            to: nghttp2_nv(name: name.0, value: value.0, namelen: name.1, valuelen: value.1, flags: 0))
        }
        return body(UnsafePointer(fields.baseAddress), headers.count)
      }
    }
    switch nghttp2_error(rawValue: code) {
    case NGHTTP2_ERR_STREAM_ID_NOT_AVAILABLE: throw WireError(.unavailable, "stream numbers are used up")
    default: try Self.check(code)
    }
  }
}
