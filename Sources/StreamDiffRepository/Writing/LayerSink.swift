import StreamDiffCore
import StreamDiffFiles
import Synchronization

/// Takes a session's operations, and writes them as a layer over some content. Nothing is durable before the head lists it.
final class LayerSink: SyncSink {
  private struct State {
    var sealed: RepositoryContent
    /// Has the operations since the last seal.
    var writer: LayerWriter?
    /// Set once a write has failed, after which the writer may lack operations.
    var failure: (any Error)?
  }

  private let catalog: Catalog
  private let uploader: ObjectUploader
  private let isRelease: Bool
  private let state: Mutex<State>

  init(over base: RepositoryContent, in catalog: Catalog, uploader: ObjectUploader, isRelease: Bool) {
    self.isRelease = isRelease
    self.catalog = catalog
    self.uploader = uploader
    state = Mutex(State(sealed: base))
  }

  /// The base with all layers that were sealed.
  var sealed: RepositoryContent { state.withLock { $0.sealed } }

  /// The storage's error, if one has ended the session.
  var failure: (any Error)? { state.withLock { $0.failure } }

  /// A session that starts again keeps what has arrived, as a layer of its own.
  func content() async throws -> any SyncContent { try await seal() }

  func apply(_ run: OperationRun, done: @escaping @Sendable (Result<AppliedRun, any Error>) -> Void)
    async throws
  {
    try await writing {
      let writer = state.withLock { state in
        let writer = state.writer ?? catalog.layerWriter(uploader: uploader, isRelease: isRelease)
        state.writer = writer
        return writer
      }
      try await FileThreads.run { () throws in try writer.add(run.operations) }
      try await writer.drain()
    }
    done(.success(AppliedRun()))
  }

  func seal() async throws -> any SyncContent {
    try await writing {
      guard let layer = try await state.withLock({ $0.writer.take() })?.finish() else { return }
      guard sealed.layers.count < MergePolicy.layerLimit * 2 else {
        throw ClientFailure(.unreachable, "the transfer was interrupted too often", isTransient: true)
      }
      let content = try await sealed.adding(layer)
      state.withLock { $0.sealed = content }
    }
    return RecordsOnly(content: sealed)
  }

  private func writing(_ body: () async throws -> Void) async throws {
    if let failure { throw failure }
    do { try await FileThreads.countingAsBusy(body) } catch {
      state.withLock { $0.failure = error }
      throw error
    }
  }
}

/// Hides the values of stored content, so that a session asks for no deltas: their bases would have to be downloaded.
struct RecordsOnly: ContentWrapper {
  let content: RepositoryContent
}

extension LayerWriter {
  fileprivate func add(_ operations: EncodedOperations) throws {
    let bytes = operations.bytes
    let digests = SHA256.digests(of: bytes.span.bytes, in: operations.map(\.value))
    for (operation, digest) in zip(operations, digests) {
      let key = Array(bytes[operation.key])
      switch operation.kind {
      case .put: try put(key, value: bytes.span.extracting(operation.value).bytes, digest: digest)
      case .delete: try delete(key)
      }
    }
  }
}
