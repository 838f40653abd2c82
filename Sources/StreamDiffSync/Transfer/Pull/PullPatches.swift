import StreamDiffCore
import Synchronization

/// What the calls of one pull know about its patches: whether to ask for them, how far they have arrived, and why the pull
/// compares instead.
final class PullPatches: Sendable {
  /// The destination after the patches.
  struct Decoded: Sendable {
    let content: LayeredSource
    let patches: Int
    /// The root in the source's hello. After partial patches, `content` may have another.
    let target: Digest
    var fitsBesideOldFiles: Bool = false
    /// The sizes of the files that the patches write; 0 if they are unknown.
    var fileBytes: UInt64 = 0
  }

  /// Why patches that had begun to arrive were not used.
  struct Failure: Sendable {
    let reason: Fallback
    let detail: String
  }

  private struct State {
    var isWanted: Bool
    var download: PatchDownload?
    /// How many downloads have begun at the first byte.
    var attempts = 0
    var decoded: Decoded?
    var failure: Failure?
    var fallback: Fallback?
    /// The bytes of patches that have travelled.
    var bytes: UInt64 = 0
  }

  /// A source that cannot continue a patch sends it from its start. After so many, a comparison takes over, which keeps what
  /// has arrived.
  private static let maximumAttempts: Int = 4

  private let sink: LocalSink
  private let exclusions: Exclusions
  private let options: SyncOptions
  private let state: Mutex<State>

  /// - Parameter failure: from an earlier session of this pull. This one then takes no patches.
  init(into sink: LocalSink, without exclusions: Exclusions, options: SyncOptions, failure: Failure?) {
    (self.sink, self.exclusions, self.options) = (sink, exclusions, options)
    let never = Setting(name: Tunable.delta.rawValue, value: AdaptationSettings.DeltaChoice.never.rawValue)
    let isOff = options.tuning.requestedSettings.contains(never)
    let hasBase = sink.before.tree.count > 0
    state = Mutex(
      State(
        isWanted: hasBase && !isOff && failure == nil, failure: failure,
        fallback: hasBase && isOff ? .off : failure?.reason))
  }

  var isWanted: Bool { state.withLock(\.isWanted) }
  var failure: String? { state.withLock { $0.failure?.detail } }

  /// Why the pull has fetched much by comparison; `nil` if it has not.
  var notableFallback: String? {
    state.withLock { state in
      guard options.meter.payloadBytes.value >= state.bytes + Fallback.notableBytes else { return nil }
      return state.failure?.detail ?? state.fallback?.description
    }
  }

  /// Reads what earlier pulls have left. Blocks.
  /// - Returns: a function that completes the request of each call over this base.
  func requester(over base: PatchBase) -> @Sendable (inout PullRequest) -> Void {
    let last =
      isWanted ? sink.directory?.lastPull?.load(at: base.content.tree.root, without: exclusions) : nil
    return { [self] request in
      let state = state.withLock { $0 }
      request.takesPatches = request.takesPatches && state.isWanted
      guard request.takesPatches else { return request.fallback = state.fallback }
      request.received =
        state.download?.position(over: base) ?? sink.directory?.savedPatch?.reopen()?.position
      request.takesPartialPatches = sink.kind == .directory
      request.answersQuestions = sink.kind == .directory && !base.isReduced
      (request.lastRoot, request.isIntact) = (last?.completeRoot, last?.isIntact ?? false)
    }
  }

  /// Takes a source's hello, and reads the rest of the call if that announces patches. A broken connection is thrown as it
  /// is, so that the client connects again.
  /// - Returns: whether it announces patches. If they can be used, `takeDecoded` then has their result.
  func receive(after hello: Hello, _ root: Digest, over base: PatchBase, from transport: any SyncTransport)
    async throws -> Bool
  {
    guard let response = hello.pullResponse, !response.patchSizes.isEmpty else {
      state.withLock { if $0.isWanted { $0.fallback = hello.pullResponse?.fallback ?? .olderPeer } }
      return false
    }
    guard isWanted else {
      throw SyncProtocolError(.protocolViolation, "the server sent patches that were not requested")
    }
    do {
      let download = try await FileThreads.run { [self] () throws in
        let download = try self.download(for: response, over: base)
        download.showArrival()
        return download
      }
      while let part = try await next(from: transport) {
        state.withLock { $0.bytes += UInt64(part.count) }
        if try await run(download, { try download.take(part) }) { options.resumeState.applied(1) }
      }
      let decoded = try await run(download) {
        let content = try download.finish(expecting: root)
        return Decoded(
          content: content, patches: download.patches, target: root,
          fitsBesideOldFiles: download.hasAmpleSpace, fileBytes: download.fileBytes(in: content))
      }
      state.withLock { state in
        state.decoded = decoded
        (state.isWanted, state.download, state.fallback) = (false, nil, response.fallback)
      }
    } catch let broken as BrokenCall {
      // Also the server's answer when it has lost the patch's file.
      if ClientFailure(broken.cause).kind == .verification { fail(after: broken.cause, over: base) }
      throw broken.cause
    } catch {
      try Task.checkCancellation()
      fail(after: error, over: base, isPartial: response.isPartial)
    }
    return true
  }

  func takeDecoded() -> Decoded? { state.withLock { $0.decoded.take() } }

  /// Notes that decoded patches could not be written.
  func fail(after cause: any Error) {
    let reason: Fallback =
      cause is NoSpoolSpace || (cause as? FileError)?.code == .noSpace ? .noSpace : .failed
    let failure = Failure(reason: reason, detail: ClientFailure(cause).detail)
    state.withLock { ($0.isWanted, $0.failure, $0.fallback) = (false, failure, reason) }
  }

  /// Asks for patches again, because the source has moved on from the decoded ones.
  func restart() { state.withLock { $0.isWanted = $0.attempts < Self.maximumAttempts } }

  private struct BrokenCall: Error {
    let cause: any Error
  }

  private func next(from transport: any SyncTransport) async throws -> [UInt8]? {
    do { return try await PatchStream.next(from: transport, meter: options.meter) } catch {
      throw error is SyncProtocolError ? error : BrokenCall(cause: error)
    }
  }

  private func download(for response: PullResponse, over base: PatchBase) throws -> PatchDownload {
    try state.withLock { state in
      if let download = state.download, download.continues(with: response, over: base) { return download }
      state.download = nil
      if response.start?.offset ?? 0 == 0 { state.attempts += 1 }
      guard state.attempts <= Self.maximumAttempts else {
        throw ClientFailure(
          .failed, "the patch was interrupted \(Self.maximumAttempts) times, and could not be continued")
      }
      let download = try PatchDownload(response, over: base, into: sink, stage: options.meter.stage)
      state.download = download
      return download
    }
  }

  private func run<Value: Sendable>(_ download: PatchDownload, _ body: @escaping @Sendable () throws -> Value)
    async throws -> Value
  {
    try await withTaskCancellationHandler {
      try await FileThreads.run(body)
    } onCancel: {
      download.cancel()
      // Its decoder is unusable now. The saved bytes are not.
      state.withLock { $0.download = nil }
    }
  }

  private func fail(after cause: any Error, over base: PatchBase, isPartial: Bool = false) {
    state.withLock { $0.download = nil }
    sink.directory?.savedPatch?.remove()
    switch cause {
    case is PatchDownload.DamagedBeginning: break
    // The source may have patches for the entire destination.
    case is PatchBase.UnsuitablePath:
      state.withLock { ($0.isWanted, $0.fallback) = (base.isReduced, .smallGain) }
    // A repository cannot know which files its reader has.
    case is RootPatchError where isPartial:
      state.withLock { ($0.isWanted, $0.fallback) = (false, .lackingFiles) }
    default: fail(after: cause)
    }
  }
}
