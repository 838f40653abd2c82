package import StreamDiffCore
import Synchronization

/// Decodes consecutive patches into layers over a base, and changes nothing in the base. Calls block.
///
/// After any error the decoder is unusable, and the caller falls back to a comparison.
package final class PatchChainDecoder: Sendable {
  private struct State {
    /// The result of the complete patches.
    var content: LayeredSource
    /// The bytes that each remaining patch still lacks.
    var missing: ArraySlice<UInt64>
    var open: (decoder: RootPatchDecoder, writer: ChangeLayerWriter)?
    var header: RootPatchHeader?
  }

  struct Options: Sendable {
    /// How far decoding may fall behind a rate of 1 MiB of changes a second.
    var timeLimit: Duration?
    /// See `RootPatchDecoder`.
    var readsAhead: Bool = false
    var trace: RootPatchDecoder.Trace?
    /// The base is a directory that may differ from the first root in paths that the patches do not use. The checksums of
    /// their frames and changes then stand in for the roots.
    var isPartial: Bool = false
    var space: SpoolSpace = .temporary
    /// Sees each key that a patch changes, and tells whether to keep the change. Its error ends the decoding.
    var admit: @Sendable ([UInt8]) throws -> Bool = { _ in true }
    /// Takes the new pieces instead of the layer. Only for a single patch, because a later one may need to read them.
    var placer: PiecePlacer?

    func makeDecoder(
      over base: any DeltaBase, at root: Digest, kind: KeyspaceKind, putBytes: Int, _ limit: WorkLimit
    ) -> RootPatchDecoder {
      var decoder = RootPatchDecoder(
        base: base, root: isPartial ? nil : root, kind: kind, readsAhead: readsAhead,
        spillDirectory: space.place(for: PieceArray.largestFileBytes, result: putBytes).directory
      ) { try limit.check() }
      decoder.trace = trace
      decoder.hashesOnce = !isPartial
      decoder.held = HeldPieces(store: PatchOrigins.store(in: space))
      return decoder
    }
  }

  /// The size of a patch that is sent while it is encoded. Its last frame ends it, and no other patch may follow.
  static let unknownSize = UInt64.max

  private let kind: KeyspaceKind
  private let limit: WorkLimit
  private let options: Options
  private let state: Mutex<State>

  /// - Parameters:
  ///   - sizes: the bytes of each patch. The first patch starts at the root of `base`.
  ///   - timeLimit: how far decoding may fall behind a rate of 1 MiB of changes a second.
  package convenience init(
    base: LayeredSource.Base, kind: KeyspaceKind, sizes: [UInt64], timeLimit: Duration? = nil
  ) {
    self.init(over: LayeredSource(base), kind: kind, sizes: sizes, Options(timeLimit: timeLimit))
  }

  /// Adds to the layers that `content` has already.
  init(over content: LayeredSource, kind: KeyspaceKind, sizes: [UInt64], _ options: Options) {
    self.kind = kind
    self.options = options
    limit = WorkLimit(options.timeLimit)
    state = Mutex(State(content: content, missing: sizes[...]))
  }

  /// Whether all patches have ended.
  var isComplete: Bool { state.withLock { $0.missing.isEmpty } }

  /// Makes the running call of `decode` fail soon, and all later ones. Does not block.
  package func cancel() { limit.cancel() }

  /// The header of the last complete patch. Its changes have the header's checksum.
  var header: RootPatchHeader? { state.withLock { $0.header } }

  /// Takes the next bytes of the patches, in any split.
  /// - Parameter observe: sees each change. Its error ends the decoding.
  package func decode(_ bytes: [UInt8], observe: RootPatchDecoder.Emit = { _ in }) throws {
    try state.withLock { state in
      limit.resume()
      defer { limit.pause() }
      var rest = bytes[...]
      while !rest.isEmpty {
        guard let missing = state.missing.first else {
          throw SyncProtocolError(.protocolViolation, "the patches are longer than announced")
        }
        let part = rest.prefix(Int(clamping: missing))
        rest = rest.dropFirst(part.count)
        try decode(Array(part), &state, observe)
      }
    }
  }

  private func decode(_ part: [UInt8], _ state: inout State, _ observe: RootPatchDecoder.Emit) throws {
    let content = state.content
    var (decoder, writer) = state.open.take() ?? begin(part, over: content)
    try decoder.decode(part) { change in
      guard try options.admit(change.key) else { return }
      limit.advance(by: change.key.count + (change.put?.record.valueBytes ?? 0))
      try observe(change)
      guard let (record, value) = change.put else { return try writer.delete(change.key) }
      if try options.placer?.place(change) == true { return try writer.put(placed: record) }
      switch value {
      case .bytes(let bytes): try writer.put(record, value: bytes, isHashedPiece: change.isHashedPiece)
      case .copy(let source): try writer.put(record, copying: source)
      }
    }
    let isSized = state.missing.first != Self.unknownSize
    if isSized { state.missing[state.missing.startIndex] -= UInt64(part.count) }
    guard isSized ? state.missing.first == 0 : decoder.isComplete else {
      state.open = (decoder, writer)
      return
    }
    let header = try decoder.finish()
    try options.placer?.finish()
    state.content = try content.adding(&writer)
    if !options.isPartial { try Self.check(state.content, has: header.to.root) }
    state.header = header
    state.missing.removeFirst()
  }

  /// - Parameter start: the first bytes of a patch.
  private func begin(_ start: [UInt8], over content: LayeredSource) -> (RootPatchDecoder, ChangeLayerWriter) {
    let putBytes = (try? RootPatchHeader(decoding: start[...]))?.putBytes ?? 0
    // Without the pieces, the layer has little more than their keys.
    let layerBytes = options.placer?.begin(putBytes: putBytes) == true ? putBytes / 16 : putBytes
    let writer = ChangeLayerWriter(over: content.layer, in: options.space, putBytes: layerBytes)
    let decoder = options.makeDecoder(
      over: content, at: content.tree.root, kind: kind, putBytes: putBytes, limit)
    return (decoder, writer)
  }

  /// - Returns: the content after the last patch.
  /// - Throws: unless all patches are complete and lead to `root`. Partial patches may lead to another root.
  package func finish(expecting root: Digest) throws -> LayeredSource {
    try state.withLock { state in
      guard state.missing.isEmpty else {
        throw SyncProtocolError(.protocolViolation, "the patches are shorter than announced")
      }
      if options.isPartial, state.content.tree.root != root { return try state.content.withoutConflicts() }
      try Self.check(state.content, has: root)
      return state.content
    }
  }

  private static func check(_ content: LayeredSource, has root: Digest) throws {
    guard content.tree.root != root else { return }
    throw SyncProtocolError(.dataLoss, "the patch leads to root \(content.tree.root) instead of \(root)")
  }
}
