package import StreamDiffCore
import Synchronization

/// Connects the patch of a push with the server that receives it. The functions may block.
package struct PushPatchHooks: Sendable {
  /// The retained versions before the newest one, with the oldest last. None if the newest one has this root.
  package var earlierVersions: @Sendable (Digest) throws -> [EarlierVersion] = { _ in [] }
  /// Called before a patch is decoded. Its result, if any, gets the patch's origins before the first write.
  package var traceOrigins: @Sendable () -> (@Sendable (PatchOrigins) -> Void)? = { nil }
  /// The disk space that writes may still take, in bytes.
  package var freeBytes: @Sendable () -> Int = { .max }
  /// Where the decoded changes wait.
  package var spool: SpoolSpace = .temporary
  /// A place for the bytes of a patch that later receivers may get.
  package var makeSpool: @Sendable () -> PatchSpool = { PatchSpool(files: nil) }
  /// Called when a patch has been decoded. It gets the patch if that is fit for other receivers.
  package var verified: @Sendable (RootPatch?) -> Void = { _ in }
  package var refused: @Sendable (any Error) -> Void = { _ in }
  /// Called when a push has sent much of an update by comparison.
  package var compared: @Sendable (Fallback) -> Void = { _ in }

  package init() {}
}

/// Decodes the patch of one push while it arrives, into layers over the content that the push replaces.
final class PushPatchDecoder: Sendable {
  private struct State {
    /// The patch so far; `nil` before its first part, and once it does not fit.
    var spool: PatchSpool?
    var hasBegun = false
    var space = LayerSpace()
    var hashed: HashedPieces = HashedPieces()
  }

  private let base: LayeredSource.Base
  private let kind: KeyspaceKind
  private let root: Digest
  /// Whether the entries that the patch deletes stay.
  private let keepsEntries: Bool
  /// Whether the result also has files from earlier versions.
  private let hasRestoredFiles: Bool
  private let hooks: PushPatchHooks
  private let tracer: OriginTracer?
  private let decoder: PatchChainDecoder
  private let state = Mutex(State())

  /// - Parameters:
  ///   - start: what the patch reads in place of `base`, if it starts at an earlier version.
  ///   - isPartial: whether the patch may leave out files.
  init(
    for offer: PatchOffer, base: LayeredSource.Base, startingAt start: LayeredSource? = nil,
    kind: KeyspaceKind, leadingTo root: Digest, isPartial: Bool,
    hooks: PushPatchHooks
  ) {
    self.base = base
    self.kind = kind
    self.root = root
    self.hooks = hooks
    hasRestoredFiles = start != nil
    keepsEntries = offer.keepsExtra || offer.sparesOthers
    // The patches for followers can refer only to the present content.
    tracer = start != nil ? nil : hooks.traceOrigins().map { OriginTracer(in: hooks.spool, report: $0) }
    var options = PatchChainDecoder.Options(
      timeLimit: IdleTimeout.serverSilence / 3, readsAhead: true, isPartial: isPartial, space: hooks.spool)
    if let tracer { options.trace = { tracer.noteRead(of: $0, $1) } }
    decoder = PatchChainDecoder(
      over: start ?? LayeredSource(base), kind: kind, sizes: [PatchChainDecoder.unknownSize], options)
  }

  /// Valid once the patch is complete.
  var hashedPieces: HashedPieces? {
    guard kind == .directory, !hasRestoredFiles else { return nil }
    return state.withLock(\.hashed)
  }

  /// Tells the sender which files the base has. Blocks.
  func answer(_ question: PatchQuestion) throws -> [UInt8] { try question.answer(from: base) }

  /// Takes the next bytes of the patch.
  /// - Returns: the new content, once the patch is complete. It is the sender's, unless the patch is partial.
  func decode(_ part: [UInt8], on pool: ReadPool) async throws -> LayeredSource? {
    try await withTaskCancellationHandler {
      try await pool.run { [self] in try state.withLock { try decode(part, &$0) } }
    } onCancel: {
      decoder.cancel()
    }
  }

  private func decode(_ part: [UInt8], _ state: inout State) throws -> LayeredSource? {
    try decoder.decode(part) { change in
      tracer?.note(change)
      state.hashed.note(change)
      try state.space.reserve(for: change, freeBytes: hooks.freeBytes)
    }
    if !exchange(&state.hasBegun, with: true) { state.spool = hooks.makeSpool() }
    do { try state.spool?.append(part) } catch { state.spool = nil }
    guard decoder.isComplete else { return nil }
    let content = try decoder.finish(expecting: root)
    guard try causesOperations(content) else {
      throw RootPatchError("none of its changes fits the keyspace")
    }
    tracer?.finish()
    return content
  }

  /// Offers the complete patch to later receivers. Blocks.
  func handOver(leadingTo content: LayeredSource) {
    state.withLock { state in
      hooks.verified(try? state.spool.take().flatMap { try reusablePatch(in: $0, leadingTo: content) })
    }
  }

  /// Without operations the local sender has no round to seal, or an empty one, which tells the sink that the push is complete.
  private func causesOperations(_ content: LayeredSource) throws -> Bool {
    guard content.tree.root != base.tree.root else { return false }
    guard keepsEntries, content.tree.root != root else { return true }
    var hasPut = false
    try content.forEachDifference { operations in
      hasPut = hasPut || operations.contains { $0.change != .delete }
    }
    return hasPut
  }

  /// - Returns: `nil` unless the patch pays, and its header is the one that this server would have written.
  private func reusablePatch(in spool: PatchSpool, leadingTo content: LayeredSource) throws -> RootPatch? {
    guard content.tree.root == root else { return nil }
    let own = try RootPatchEncoder(from: LayeredSource(base), to: content, kind: kind, abilities: .all)
    let patch = spool.finish(own.header, needs: decoder.needs, sample: own.sample)
    guard patch.byteCount <= RootPatchPolicy(patchBytes: .max).largestPatch(own.header),
      try patch.read(count: RootPatchHeader.byteCount) == own.header.encoded
    else { return nil }
    return patch
  }
}

/// Tells whether the decoder has hashed all new pieces of some files. It does not hash those that it copies from other files.
struct HashedPieces: Sendable {
  private static let maximumPaths: Int = 4096

  /// The files with other pieces; `nil` if there are too many.
  private var exceptions: Set<[UInt8]>? = []

  mutating func note(_ change: RootPatchChange) {
    guard change.put != nil, !change.isHashedPiece, ContentID(key: change.key)?.isPiece == true else {
      return
    }
    exceptions?.insert(Array(DirectoryKey.path(of: change.key)))
    if exceptions?.count == Self.maximumPaths { exceptions = nil }
  }

  /// - Parameter operations: a part of the patch's changes.
  func covers(_ operations: EncodedOperations) -> Bool {
    guard let exceptions else { return false }
    return exceptions.isEmpty
      || !operations.contains { exceptions.hasPath(of: Array(operations.bytes[$0.key])) }
  }
}

/// Notes what a decoder reads from its base, and what it makes of that.
private final class OriginTracer: Sendable {
  private let report: @Sendable (PatchOrigins) -> Void
  /// `nil` after the decoding.
  private let origins: Mutex<PatchOrigins?>

  init(in space: SpoolSpace, report: @escaping @Sendable (PatchOrigins) -> Void) {
    origins = Mutex(PatchOrigins(store: PatchOrigins.store(in: space)))
    self.report = report
  }

  func noteRead(of key: [UInt8], _ value: RawSpan) { origins.withLock { $0?.noteRead(of: key, value) } }

  func note(_ change: RootPatchChange) { origins.withLock { $0?.note(change) } }

  func finish() { origins.withLock { $0.take() }.map(report) }
}
