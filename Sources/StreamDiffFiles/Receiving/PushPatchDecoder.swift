package import StreamDiffCore
import Synchronization

/// Connects the patch of a push with the server that receives it. The functions may block.
package struct PushPatchHooks: Sendable {
  /// The retained versions before the newest one, with the oldest last. None if the newest one has this root.
  package var earlierVersions: @Sendable (Digest) throws -> [EarlierVersion] = { _ in [] }
  /// Called before a patch is decoded.
  package var traceOrigins: @Sendable () -> (any OriginTracer)? = { nil }
  /// The draft of an atomic push, if it equals the content that the session compares, and can take operations.
  package var draft: (any PatchDraft)?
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

/// Learns what a decoder reads from its base, and what it makes of that, before the changes are written. See `PatchOrigins`.
package protocol OriginTracer: Sendable {
  func noteRead(of key: [UInt8], _ value: RawSpan)
  func note(_ change: RootPatchChange)
  /// The patch has failed, and a comparison follows.
  func forgetOrigins()
}

/// Decodes the patch of one push while it arrives.
///
/// A whole patch of a directory goes straight into the draft, if there is one. Any other may meet conflicts or spare entries,
/// so it becomes layers over the content that the push replaces, from which a session plans the operations.
final class PushPatchDecoder: Sendable {
  enum Decoded: Sendable {
    /// The new content. It is the sender's, unless the patch is partial.
    case layers(LayeredSource)
    /// The draft has the sender's content.
    case draft(DraftPatchWriter.Outcome)
  }

  private enum Target: Sendable {
    case layers(PatchChainDecoder)
    case draft(DraftPatchWriter)
  }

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
  private let isRough: Bool
  private let hooks: PushPatchHooks
  private let tracer: (any OriginTracer)?
  private let target: Target
  private let state = Mutex(State())

  /// - Parameters:
  ///   - start: what the patch reads in place of `base`, if it starts at an earlier version.
  ///   - isPartial: whether the patch may leave out files.
  init(
    for offer: PatchOffer, base: LayeredSource.Base, startingAt start: LayeredSource? = nil,
    kind: KeyspaceKind, leadingTo root: Digest, isPartial: Bool,
    hooks: PushPatchHooks, meter: SyncMeter
  ) {
    self.base = base
    self.kind = kind
    self.root = root
    self.hooks = hooks
    hasRestoredFiles = start != nil
    isRough = offer.isRough
    keepsEntries = offer.keepsExtra || offer.sparesOthers
    // The patches for followers can refer only to the present content.
    tracer = start != nil ? nil : hooks.traceOrigins()
    var options = PatchChainDecoder.Options(
      timeLimit: IdleTimeout.serverSilence / 3, readsAhead: true, isPartial: isPartial, space: hooks.spool)
    if let tracer { options.trace = { tracer.noteRead(of: $0, $1) } }
    if let draft = hooks.draft, kind == .directory, !isPartial, !keepsEntries, start == nil {
      target = .draft(DraftPatchWriter(over: base, leadingTo: root, into: draft, meter: meter, options))
    } else {
      target = .layers(
        PatchChainDecoder(
          over: start ?? LayeredSource(base), kind: kind, sizes: [PatchChainDecoder.unknownSize], options))
    }
  }

  /// Valid once the patch is complete.
  var hashedPieces: HashedPieces? {
    guard kind == .directory, !hasRestoredFiles else { return nil }
    return state.withLock(\.hashed)
  }

  /// Tells the sender which files the base has. Blocks.
  func answer(_ question: PatchQuestion) throws -> [UInt8] { try question.answer(from: base) }

  /// Takes the next bytes of the patch.
  /// - Returns: `nil` until the patch is complete.
  /// - Throws: `DraftPatchWriter.DraftFailure`. After any other error, call `abandon`.
  func decode(_ part: [UInt8], on pool: ReadPool) async throws -> Decoded? {
    switch target {
    case .draft(let writer):
      try await pool.run { [self] in state.withLock { save(part, &$0) } }
      return try await writer.decode(part) { [tracer] in tracer?.note($0) }.map(Decoded.draft)
    case .layers(let decoder):
      return try await withTaskCancellationHandler {
        try await pool.run { [self] in try state.withLock { try decode(part, with: decoder, &$0) } }
      } onCancel: {
        decoder.cancel()
      }.map(Decoded.layers)
    }
  }

  /// Removes all traces of an incomplete or refused patch, so that a comparison can follow.
  func abandon() async throws {
    tracer?.forgetOrigins()
    guard case .draft(let writer) = target else { return }
    do { try await writer.undo() } catch let failure as DraftPatchWriter.DraftFailure { throw failure.cause }
  }

  private func save(_ part: [UInt8], _ state: inout State) {
    if !exchange(&state.hasBegun, with: true) { state.spool = hooks.makeSpool() }
    do { try state.spool?.append(part) } catch { state.spool = nil }
  }

  private func decode(_ part: [UInt8], with decoder: PatchChainDecoder, _ state: inout State) throws
    -> LayeredSource?
  {
    try decoder.decode(part) { change in
      tracer?.note(change)
      state.hashed.note(change)
      try state.space.reserve(for: change, freeBytes: hooks.freeBytes)
    }
    save(part, &state)
    guard decoder.isComplete else { return nil }
    let content = try decoder.finish(expecting: root)
    guard try causesOperations(content) else {
      throw RootPatchError("none of its changes fits the keyspace")
    }
    return content
  }

  /// Offers the complete patch to later receivers. Blocks.
  func handOver(_ decoded: Decoded) {
    let spool = state.withLock { $0.spool.take() }
    hooks.verified(try? spool.flatMap { try reusablePatch(in: $0, decoded) })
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

  /// The decoder has checked the header's totals against the changes. The result proves the rest of the header.
  /// - Returns: `nil` unless the patch pays, and leads from the base to the sender's content.
  private func reusablePatch(in spool: PatchSpool, _ decoded: Decoded) throws -> RootPatch? {
    var patch: RootPatch
    switch (decoded, target) {
    case (.draft(let outcome), _):
      patch = spool.finish(outcome.header, sample: outcome.sample)
    case (.layers(let content), .layers(let decoder)):
      guard let header = decoder.header, !hasRestoredFiles, header.from == base.tree.root,
        header.to == content.tree.position, header.to.root == root
      else { return nil }
      patch = spool.finish(header, sample: try content.sample(in: kind))
    case (.layers, .draft): preconditionFailure("a draft's decoder has made layers")
    }
    patch.isRough = isRough
    if isRough { return RootPatchPolicy.isWorthPassingOn(rough: patch) ? patch : nil }
    return patch.byteCount <= RootPatchPolicy(patchBytes: .max).largestPatch(patch.header) ? patch : nil
  }
}

extension LayeredSource {
  fileprivate func sample(in kind: KeyspaceKind) throws -> ChangeSample {
    var sample = ChangeSample()
    var start: [UInt8]? = []
    while let lower = start {
      let (page, next) = try differences(from: lower)
      for difference in page { sample.add(from: difference.old, to: difference.new, in: kind) }
      start = next
    }
    return sample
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
