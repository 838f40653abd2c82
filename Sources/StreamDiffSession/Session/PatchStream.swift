package import StreamDiffCore
import StreamDiffTransport

/// Carries the patches that a sender's hello announces in place of a comparison.
package enum PatchStream {
  /// Bytes of a patch in one message. A receiver decodes one message while the next travels.
  private static let messageBytes = 64 << 10
  /// Bytes of a patch that a sender holds for each receiver.
  private static let readBytes = 4 * messageBytes
  /// Replaces both sizes while a server has more receivers than slots. A buffer rounds its size up to a power of two.
  private static let crowdedBytes = (32 << 10) - SessionLimits.chunkEnvelope
  /// How long a sender waits for the settings that a receiver requests right behind its hello.
  private static let settingsWait = Duration.seconds(1)
  /// Small patches that are sent sooner go without reports, which would add much to their few bytes.
  private static let reportDelay: Duration = .milliseconds(250)
  /// How often a side shows that it is still encoding or decoding. Its peer takes a minute of silence for a failure.
  package static let signInterval = Duration.seconds(3)
  /// The longest chain that a receiver takes. It keeps a file open for each patch.
  package static let maximumPatches = 128

  /// Sends the chain of patches that `greet` has announced.
  /// - Parameters:
  ///   - start: the bytes that the receiver has already.
  ///   - isCrowded: whether so many receivers get patches now that each may have only one small message in memory.
  package static func send(
    _ patches: [RootPatch], from start: Int, to peer: Hello, over transport: ServerSyncTransport,
    options: SenderOptions, isCrowded: @escaping @Sendable () -> Bool
  ) async throws {
    let adaptation = SenderAdaptation(options)
    defer { adaptation.flow.leave() }
    adaptation.beginPatch()
    // One message leaves the controller nothing to measure, but its reports keep a session alive that waits for its turn.
    let bytes = patches.reduce(0) { $0 + $1.byteCount }
    let isOneMessage = bytes <= messageBytes
    let mayWait = options.controller.governor.rate != nil || options.tuning.settings.rateMax != nil
    if peer.pullRequest?.isSingleRound == true, isOneMessage, !mayWait {
      return try await sendParts(of: patches, from: start, over: transport, adaptation, options.meter)
    }
    // A receiver with settings asks for no single round. Without them the first megabytes would ignore its `rate-max`.
    if peer.pullRequest?.isSingleRound == false {
      let first = try await withDeadline(.now + settingsWait) { try await transport.receive() }
      if case .hint(let hint)?? = first { adaptation.receive(hint) }
    }
    try await withThrowingTaskGroup(of: Void.self) { group in
      defer { group.cancelAll() }
      let (reports, reportInput) = AsyncStream<AdaptationReport>.makeStream(
        bufferingPolicy: .bufferingNewest(1))
      group.addTask {
        try await adaptation.run(transport.link, isCrowded: isCrowded) { report in
          if let report, adaptation.now >= reportDelay || bytes > readBytes { reportInput.yield(report) }
        }
      }
      group.addTask { for await report in reports { try await transport.send(.report(report)) } }
      group.addTask {
        while let message = try await transport.receive() {
          if case .hint(let hint) = message { adaptation.receive(hint) }
        }
      }
      try await sendParts(of: patches, from: start, over: transport, adaptation, options.meter) {
        let savesMemory = isCrowded()
        transport.queueOneMessage(savesMemory)
        return savesMemory ? crowdedBytes : readBytes
      }
    }
    if let report = await adaptation.lastReport(transport.link) { try await transport.send(.report(report)) }
  }

  /// Answers a receiver's hello as a session that sends `source` would.
  package static func greet(
    _ peer: Hello, from source: some SyncContent, over transport: some SyncTransport, options: SenderOptions
  ) async throws {
    try peer.check(is: .receiver, of: options.keyspace, kind: options.kind)
    let configuration = options.configuration(sending: source)
    for case .send(.hello(var hello)) in SyncSender(configuration).start() {
      hello.deadlines = source.deadlineSummary
      try await transport.send(.hello(hello))
    }
  }

  /// Sends the bytes of the patches, within the sender's rate limit.
  /// - Parameter nextReadBytes: how much to read next.
  /// - Throws: `.dataLoss` if the file of a patch is gone, which makes the receiver compare instead.
  package static func sendParts(
    of patches: [RootPatch], from start: Int = 0, over transport: some SyncTransport,
    _ adaptation: SenderAdaptation,
    _ meter: SyncMeter, nextReadBytes: () -> Int = { readBytes }
  ) async throws {
    var skipped = start
    for patch in patches {
      defer { skipped = max(0, skipped - patch.byteCount) }
      var offset = skipped
      while offset < patch.byteCount {
        let bytes = try await read(patch, from: offset, count: nextReadBytes())
        offset += bytes.count
        for part in parts(of: bytes) {
          try await adaptation.sendPatchPart(of: part.count) { try await transport.send(message(part)) }
          meter.payloadBytes.add(part.count)
          meter.plainBytes.add(part.count)
        }
      }
    }
  }

  private static func read(_ patch: RootPatch, from offset: Int, count: Int) async throws -> [UInt8] {
    guard patch.file != nil else { return try patch.read(from: offset, count: count) }
    do {
      return try await FileThreads.run { () throws in try patch.read(from: offset, count: count) }
    } catch {
      throw SyncProtocolError(.dataLoss, "the sender no longer has the patch: \(error)")
    }
  }

  /// Cuts bytes of a patch into the payloads of messages.
  package static func parts(of bytes: [UInt8]) -> some Sequence<[UInt8]> {
    stride(from: 0, to: bytes.count, by: messageBytes).lazy.map { Array(bytes[$0...].prefix(messageBytes)) }
  }

  package static func message(_ part: [UInt8]) -> SyncMessage {
    .rootPatch(ChecksumPlace.first.adding(to: part))
  }

  /// - Returns: the next bytes of the patches; `nil` at the end of the call.
  /// - Throws: `.dataLoss` for a wrong checksum.
  package static func next(from transport: some SyncTransport, meter: SyncMeter) async throws -> [UInt8]? {
    while let message = try await transport.receive() {
      if case .report(let report) = message {
        meter.update(report: report)
        continue
      }
      guard case .rootPatch(let bytes) = message else {
        throw SyncProtocolError(.protocolViolation, "the sender has interrupted its patches")
      }
      return try part(in: bytes, meter: meter)
    }
    return nil
  }

  /// The bytes of a patch that one message carries.
  /// - Throws: `.dataLoss` for a wrong checksum.
  package static func part(in message: [UInt8], meter: SyncMeter) throws -> [UInt8] {
    guard let part = ChecksumPlace.first.content(of: message) else {
      throw SyncProtocolError(.dataLoss, "the patch was damaged on the way")
    }
    meter.payloadBytes.add(part.count)
    return Array(part)
  }
}
