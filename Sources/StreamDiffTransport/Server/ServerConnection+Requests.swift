import DequeModule
import Logging
import NIOCore
import StreamDiffCore
import StreamDiffWire
import Synchronization

/// Requests: how calls begin, and what they receive.
extension ServerConnection {
  func reject(_ rejection: GRPCRejection, _ stream: StreamID) {
    if case .grpc(let status) = rejection { shared.counters.callEnded(status.code) }
    submit(rejection.fields, on: stream, endStream: true)
  }

  func begin(_ stream: StreamID, _ fields: [HeaderField]) {
    let head: GRPCRequestHead
    do {
      head = try GRPCRequestHead(fields)
    } catch {
      return reject(error, stream)
    }
    if let refusal = refusalOfGroup(in: head) {
      shared.counters.callEnded(refusal.status.code)
      var fields = GRPCResponse.trailersOnly(refusal.status, refusal.trailers)
      // Another group may be a drill's copy, from which the client must learn nothing.
      if refusal.status.reason == .superseded { fields = addingStanding(to: fields, for: head) }
      submit(fields, on: stream, endStream: true)
      return
    }
    var admission = AccessControl.Admission(caller: caller)
    if let access = shared.access {
      do {
        admission = try access.admit(head, isServed: shared.router[head.path] != nil, from: caller, at: host)
      } catch {
        return reject(.grpc(error), stream)
      }
    }
    guard !isReserved || shared.router.reserved.contains(head.path) else {
      shared.counters.callEnded(.unavailable)
      let status = GRPCStatus(.unavailable, "the server has too many connections: try again later")
      submit(GRPCResponse.trailersOnly(status, RPCError.notApplied), on: stream, endStream: true)
      return session.goAway(.noError, "too many connections")
    }
    guard !limits.exceedsFairShare(calls.count, of: shared.load.total.calls, limit: limits.serverCalls) else {
      shared.counters.callEnded(.resourceExhausted)
      let status = GRPCStatus(.resourceExhausted, "the server has too many open calls: try again later")
      submit(GRPCResponse.trailersOnly(status, RPCError.notApplied), on: stream, endStream: true)
      return
    }
    let now = NIODeadline.now()
    let deadline = head.timeout.map { now + TimeAmount($0) }
    guard let handler = shared.router[head.path] else {
      let status = shared.router.otherwise?() ?? GRPCStatus(.unimplemented, "no method \(head.path)")
      shared.counters.callEnded(status.code)
      submit(GRPCResponse.trailersOnly(status, RPCError.notApplied), on: stream, endStream: true)
      return
    }
    let span = TraceSpan.serving(head, from: host)
    let kind: ServerCall.Kind =
      switch handler {
      case .unary(let body): .unary(ServerCall.UnaryState(body: body, isLarge: false))
      case .largeUnary(let body): .unary(ServerCall.UnaryState(body: body, isLarge: true))
      case .stream(let body):
        TraceSpan.within(span) { start(body, on: nil, head, admission.caller, deadline, stream) }
      case .eventLoopStream(let body):
        TraceSpan.within(span) { start(body, on: queue, head, admission.caller, deadline, stream) }
      }
    calls[stream] = ServerCall(
      stream: stream, head: head, admission: admission, deadline: deadline, kind: kind,
      messageBytes: limits.messageBytes, now: now)
    if let span { calls[stream]?.span = span }
    let check = now + limits.stallCheckInterval
    watchDeadline(deadline.map { min($0, check) } ?? check)
  }

  /// Starts the handler's task. Nothing awaits it here, where nothing may wait: the call cancels it, and the server's
  /// drain waits until it has returned.
  private func start(
    _ body: @escaping @Sendable (ServerStream) async throws -> Void, on executor: EventLoopQueue?,
    _ head: GRPCRequestHead, _ caller: Caller, _ deadline: NIODeadline?, _ id: StreamID
  ) -> ServerCall.Kind {
    let pipe = CallPipe(limits: limits) { [bound, queue] pipe in
      queue.post { bound.value.performWork(of: pipe, on: id) }
    }
    let stream = ServerStream(
      path: head.path, metadata: head.metadata, deadline: deadline, peer: peer, caller: caller,
      link: ConnectionLink(queue: queue) { [bound] in bound.value }, pipe: pipe, server: shared)
    let ticket = shared.open.enter("\(head.path) of \(peer)")
    let task = Task(executorPreference: executor) { [shared] in
      defer { shared.open.leave(ticket) }
      do {
        try await body(stream)
        stream.finish(.ok)
      } catch let error as RPCError {
        stream.finish(error.status, error.trailers)
      } catch let status as GRPCStatus {
        stream.finish(status)
      } catch is CancellationError {
        stream.finish(GRPCStatus(.cancelled, "the call was cancelled"))
      } catch {
        shared.logger.error("a handler failed", metadata: ["path": "\(stream.path)", "error": "\(error)"])
        stream.finish(GRPCStatus(.unknown, "\(error)"))
      }
    }
    return .stream(pipe, task)
  }

  func receive(_ bytes: ByteBuffer, on stream: StreamID) {
    guard let call = calls[stream], !call.hasStatus else {
      return session.consumed(bytes.readableBytes, on: stream)
    }
    call.deframer.append(bytes)
    hold(call, partial: bytes.readableBytes)
    var arrived = Deque<SplitMessage>()
    let splitting = if case .stream(let pipe, _) = call.kind { pipe.splitsMessages } else { false }
    do throws(WireError) {
      while let message = try call.deframer.next(splitting: splitting) {
        let count = MessagePrefix.size + message.byteCount
        hold(call, partial: -count, waiting: count)
        call.messages += 1
        guard call.admission.pending == nil || authorize(message.joined(), of: call) else { return }
        if message.byteCount == 0, case .stream(let pipe, _) = call.kind,
          pipe.dropsEmptyMessages.load(ordering: .relaxed)
        {
          consumed(count, by: call)
          continue
        }
        guard case .unary(var unary) = call.kind else {
          arrived.append(message)
          continue
        }
        guard call.messages == 1 else {
          return end(call, GRPCStatus(.unimplemented, "\(call.head.path) takes one message"))
        }
        unary.request = message.joined()
        call.kind = .unary(unary)
      }
    } catch {
      return end(call, GRPCStatus(error), RPCError.invalidPrefix)
    }
    if case .stream(let pipe, _) = call.kind, !arrived.isEmpty { pipe.deliver(arrived) }
    guard load.held <= limits.heldBytes else {
      return end(
        call, GRPCStatus(.resourceExhausted, "too many long messages at once on this connection"),
        RPCError.notApplied)
    }
    let total = shared.load.total.held + load.held - reported.held
    guard
      !limits.exceedsFairShare(load.held, of: total, limit: limits.serverHeldBytes)
        || shared.router.reserved.contains(call.head.path)
    else {
      return end(
        call, GRPCStatus(.resourceExhausted, "too many long messages at once: try again later"),
        RPCError.notApplied)
    }
    returnCredit(call)
  }

  /// - Returns: `false` if the caller may not make this request, which ends the call.
  private func authorize(_ message: ByteBuffer, of call: ServerCall) -> Bool {
    do {
      try shared.access?.check(message, &call.admission, path: call.head.path, at: host)
      return true
    } catch {
      end(call, error)
      return false
    }
  }

  func hold(_ call: ServerCall, partial: Int = 0, waiting: Int = 0) {
    call.partialBytes += partial
    call.waitingBytes += waiting
    load.held += partial + waiting
  }

  /// The application has taken messages of so many bytes, their prefixes included.
  func consumed(_ bytes: Int, by call: ServerCall) {
    hold(call, waiting: -bytes)
    call.deframer.release(messageBytes: bytes - MessagePrefix.size)
    returnCredit(call)
  }

  private func returnCredit(_ call: ServerCall) {
    returnCredit(call.deframer.takeCredit(), on: call.stream, &call.window)
  }

  func remoteEnded(_ stream: StreamID) {
    guard let call = calls[stream], !call.hasStatus else { return }
    call.hasRemoteEnded = true
    guard !call.deframer.isMidMessage else {
      return end(call, GRPCStatus(.internal, "the request ends within a message"))
    }
    switch call.kind {
    case .unary(let unary) where unary.request == nil:
      end(call, GRPCStatus(.unimplemented, "\(call.head.path) takes one message, not none"))
    case .unary(let unary):
      if waiting.isEmpty, mayBegin(unary) { beginUnary(call, unary) } else { waiting.append(stream) }
    case .stream(let pipe, _): pipe.endReceiving()
    }
  }

  /// A client that does not read its responses has to wait for more of them. One call may always be open: the client
  /// may need its response before it reads the others.
  private func mayBegin(_ unary: ServerCall.UnaryState) -> Bool {
    if unary.isLarge, openLargeCalls >= limits.largeUnaryCalls { return false }
    return session.retainedBytes < limits.connectionSendBytes || unsentResponses == 0
  }

  private func beginUnary(_ call: ServerCall, _ unary: ServerCall.UnaryState) {
    guard let request = unary.request else { return }
    if unary.isLarge { openLargeCalls += 1 }
    call.kind = .unary(ServerCall.UnaryState(body: unary.body, isLarge: unary.isLarge, isBegun: true))
    consumed(MessagePrefix.size + request.readableBytes, by: call)
    let begun = UnaryCall(request: request, of: call, on: self)
    if let span = call.span { TraceSpan.within(span) { unary.body(begun) } } else { unary.body(begun) }
  }

  /// - Returns: whether any call has begun.
  func beginWaitingCalls() -> Bool {
    var hasBegun = false
    while let stream = waiting.first {
      if let call = calls[stream], !call.hasStatus, case .unary(let unary) = call.kind {
        guard mayBegin(unary) else { break }
        beginUnary(call, unary)
        hasBegun = true
      }
      waiting.removeFirst()
    }
    return hasBegun
  }

  func closed(_ stream: StreamID, _ code: HTTP2ErrorCode) {
    pausedStreams.remove(stream)
    sendBudget.release(stream)
    guard let call = calls.removeValue(forKey: stream) else { return }
    if call.hasUnsentResponse { unsentResponses -= 1 }
    guard !call.hasStatus else { return }
    if code == .cancel {
      cancel(call, GRPCStatus(.cancelled, "the client cancelled"))
    } else {
      lose(call, "the client's stream was reset: \(code)")
    }
  }
}
