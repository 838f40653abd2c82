import StreamDiffCore
import Synchronization

/// Receives the patches of a pull, and keeps their download from one call to the next.
///
/// A pull decodes its patches before it changes a file, because the deletion guard must see the whole change. It uses
/// unnamed files in `TMPDIR`, or the destination's file system if the changes need over half of the free space there.
/// Only a deployment's next tree, which nobody sees, takes the pieces of a single whole patch at once.
final class PullPatches: Sendable {
  /// The destination after the patches. After partial ones, its root may differ from the source's.
  struct Decoded: Sendable {
    var content: LayeredSource
    let patches: Int
    var fitsBesideOldFiles: Bool = false
    /// The sizes of the files that the patches write; 0 if they are unknown.
    var fileBytes: UInt64 = 0
    var sharesDisk: Bool = true
  }

  enum Reception {
    case decoded(Decoded)
    case unusable(PullRoute.PatchFault)
  }

  private struct BrokenCall: Error {
    let cause: any Error
  }

  private let sink: LocalSink
  private let options: ReceiverOptions
  private let decodesAhead: Bool
  private let download: Mutex<PatchDownload?> = Mutex(nil)
  private let bytes: Count = Count()

  init(into sink: LocalSink, options: ReceiverOptions, decodesAhead: Bool) {
    self.sink = sink
    self.options = options
    self.decodesAhead = decodesAhead
  }

  /// The bytes of patches that have travelled.
  var receivedBytes: UInt64 { bytes.value }

  /// How much of some patches this pull has, or an earlier one has saved.
  func position(over base: PatchBase) -> PatchPosition? {
    download.withLock { $0 }?.position(over: base) ?? sink.directory?.savedPatch?.reopen()?.position
  }

  /// Drops the download of an earlier call, unless the response has its rest.
  /// - Returns: whether it has.
  func continues(with response: PullResponse, over base: PatchBase) -> Bool {
    download.withLock { download in
      if download?.continues(with: response, over: base) != true { download = nil }
      return download != nil
    }
  }

  /// Reads the rest of a call whose hello has announced patches. Call `continues` first.
  /// - Throws: the error of a broken connection as it is, so that the client connects again.
  func receive(
    _ response: PullResponse, leadingTo root: Digest, over base: PatchBase, from transport: any SyncTransport
  )
    async throws -> Reception
  {
    do {
      let current = try await FileThreads.run { [self] () throws in
        let current =
          try download.withLock { $0 }
          ?? PatchDownload(
            response, over: base, into: sink, stage: options.meter.stage, decodesAhead: decodesAhead)
        download.withLock { $0 = current }
        current.showArrival()
        return current
      }
      while let part = try await next(from: transport) {
        bytes.add(part.count)
        if try await run(current, { try current.take(part) }) { options.resumeState.applied(1) }
      }
      let decoded = try await run(current) {
        let content = try current.finish(expecting: root)
        return Decoded(
          content: content, patches: current.patches, fitsBesideOldFiles: current.hasAmpleSpace,
          fileBytes: current.fileBytes(in: content), sharesDisk: current.sharesDisk(with: content))
      }
      download.withLock { $0 = nil }
      return .decoded(decoded)
    } catch let broken as BrokenCall {
      throw broken.cause
    } catch {
      try Task.checkCancellation()
      discard()
      return .unusable(Self.fault(of: error, isPartial: response.isPartial))
    }
  }

  /// Drops the download, and what has been saved of it.
  func discard() {
    download.withLock { $0 = nil }
    sink.directory?.savedPatch?.remove()
  }

  /// Prepares a next tree for a comparison: a later pull continues what that has fetched. The saved bytes stay. Blocks.
  func leaveTree() {
    guard let tree = sink.directory, tree.isDisposable else { return }
    download.withLock { $0 = nil }
    try? tree.withPlacedFiles { files in
      files.removeAll()
      files.removeMark()
    }
  }

  private func next(from transport: any SyncTransport) async throws -> [UInt8]? {
    do { return try await PatchStream.next(from: transport, meter: options.meter) } catch {
      // A server that has lost the patch's file reports damage.
      let concernsPatch = error is SyncProtocolError || ClientFailure(error).kind == .verification
      throw concernsPatch ? error : BrokenCall(cause: error)
    }
  }

  private func run<Value: Sendable>(_ current: PatchDownload, _ body: @escaping @Sendable () throws -> Value)
    async throws -> Value
  {
    try await withTaskCancellationHandler {
      try await FileThreads.run(body)
    } onCancel: {
      current.cancel()
      // Its decoder is unusable now. The saved bytes are not.
      download.withLock { $0 = nil }
    }
  }

  private static func fault(of error: any Error, isPartial: Bool) -> PullRoute.PatchFault {
    switch error {
    case is PatchDownload.DamagedBeginning: .damagedBeginning
    case is PatchBase.UnsuitablePath: .unsuitable
    // A repository cannot know which files its reader has.
    case is RootPatchError where isPartial: .lasting(.lackingFiles)
    default: .lasting(Fallback(patchError: error))
    }
  }
}

extension Fallback {
  init(patchError error: any Error) {
    let isFull = error is NoSpoolSpace || (error as? FileError)?.code == .noSpace
    let detail = ClientFailure(error).detail
    self = isFull ? .patchTookSpace(detail) : .patchFailed(detail)
  }
}
