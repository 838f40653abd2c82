import StreamDiffCore
import Synchronization

/// Receives and decodes the patches that a source has announced, over as many calls as it takes. Calls block.
///
/// It decodes the bytes as they arrive, and saves those of large patches. If an earlier pull has saved their beginning, it
/// decodes only at the end, so that the source does not wait for that.
final class PatchDownload: Sendable {
  /// The saved beginning was damaged, for example by a power cut. The patches may be fine.
  struct DamagedBeginning: Error {}

  private struct State {
    var file: SpillFile?
    var received: UInt64 = 0
    var decoded: UInt64 = 0
    /// Bytes that the source sends once more, because it can start only at the beginning of an object.
    var repeated: UInt64 = 0
    /// The sizes of the files that the patches write.
    var resultBytes: UInt64 = 0
  }

  private static let readBytes: UInt64 = 1 << 20

  let patches: Int
  private let identity: Digest?
  private let byteCount: UInt64
  private let baseRoot: Digest
  private let sink: DirectorySink?
  private let decoder: PatchChainDecoder
  /// Set for a single patch into a deployment's next tree.
  private let placer: PiecePlacer?
  private let stage: StageMeter
  /// The bytes that an earlier pull has saved.
  private let inherited: UInt64
  private let state: Mutex<State>

  /// - Throws: `SyncProtocolError` if the source skips bytes that are not here.
  init(
    _ response: PullResponse, over base: PatchBase, into sink: LocalSink, stage: StageMeter,
    decodesAhead: Bool
  ) throws {
    guard response.patchSizes.count <= PatchStream.maximumPatches,
      response.patchSizes.allSatisfy({ $0 < 1 << 48 }),
      !response.isPartial || sink.kind == .directory
    else { throw SyncProtocolError(.protocolViolation, "the server sent patches that were not requested") }
    patches = response.patchSizes.count
    identity = response.start?.patches
    byteCount = response.patchSizes.reduce(0, +)
    baseRoot = base.content.tree.root
    (self.sink, self.stage) = (sink.directory, stage)
    var options = PatchChainDecoder.Options(readsAhead: decodesAhead, isPartial: response.isPartial)
    options.space = sink.spool
    options.admit = { try base.admits($0, isPartial: response.isPartial) }
    if let tree = sink.directory, tree.isDisposable, !response.isPartial {
      try tree.withPlacedFiles { files in
        files.removeAll()
        files.setMark()
      }
      if patches == 1 { options.placer = PiecePlacer(into: tree) }
    }
    placer = options.placer
    decoder = PatchChainDecoder(over: base.content, kind: sink.kind, sizes: response.patchSizes, options)

    var state = State()
    let (saved, start) = (sink.directory?.savedPatch, response.start?.offset ?? 0)
    if start > 0 {
      guard let (file, position) = saved?.reopen(), position.patches == identity, start <= position.offset
      else {
        throw SyncProtocolError(.dataLoss, "the source continues a patch whose beginning is not here")
      }
      state = State(file: file, received: position.offset, repeated: position.offset - start)
    } else if let identity {
      state.file = saved?.create(for: identity, of: byteCount)
    }
    inherited = state.received
    self.state = Mutex(state)
  }

  /// What to tell the source of the next call over this base.
  func position(over base: PatchBase) -> PatchPosition? {
    guard let identity, base.content.tree.root == baseRoot else { return nil }
    return PatchPosition(patches: identity, offset: state.withLock(\.received))
  }

  /// - Returns: whether the response has the rest of these patches.
  func continues(with response: PullResponse, over base: PatchBase) -> Bool {
    guard let start = response.start, let own = position(over: base), start.patches == own.patches,
      start.offset <= own.offset
    else { return false }
    state.withLock { $0.repeated = own.offset - start.offset }
    return true
  }

  /// Reports that a call brings the rest of the patches.
  func showArrival() { stage.begin(.receivingPatch, done: state.withLock(\.received), of: byteCount) }

  /// Makes the running call fail soon. Does not block.
  func cancel() { decoder.cancel() }

  /// - Returns: whether the part had new bytes.
  /// - Throws: `PatchBase.UnsuitablePath` if completing the partial files is cheaper, and what the decoder throws.
  func take(_ arrived: [UInt8]) throws -> Bool {
    try state.withLock { state in
      let part = Array(arrived.dropFirst(Int(state.repeated)))
      state.repeated -= UInt64(arrived.count - part.count)
      guard !part.isEmpty else { return false }
      guard UInt64(part.count) <= byteCount - min(byteCount, state.received) else {
        throw SyncProtocolError(.protocolViolation, "the patches are longer than announced")
      }
      if state.received == 0 { try checkPartialFiles(against: part) }
      let isSaved = save(part, &state)
      if !isSaved {
        try decodeSaved(&state)
        state.file = nil
      }
      if state.decoded == state.received { try decode(part, &state) }
      state.received += UInt64(part.count)
      stage.advance(.receivingPatch, by: part.count)
      return true
    }
  }

  /// - Returns: the content after the patches. Its root is `root`, unless they are partial.
  func finish(expecting root: Digest) throws -> LayeredSource {
    try state.withLock { state in
      stage.begin(.decodingPatch, done: state.decoded, of: byteCount)
      try decodeSaved(&state)
      let content = try decoder.finish(expecting: root)
      if !isPlaced, content.layer.place?.directory != nil, let free = sink?.spool.freeBytes,
        free < state.resultBytes
      {
        throw NoSpoolSpace()
      }
      return content
    }
  }

  /// Whether the new pieces go straight to their files.
  private var isPlaced: Bool { placer?.isActive == true }

  /// Whether the old files can stay until all new ones are written. Those of a next tree free no space when they go.
  var hasAmpleSpace: Bool { isPlaced || state.withLock(\.resultBytes) <= (sink?.spool.freeBytes ?? 0) / 2 }

  /// Whether the patches may take space in the destination that a comparison would leave free.
  func sharesDisk(with content: LayeredSource) -> Bool {
    !isPlaced || content.layer.place?.directory != nil || sink?.savedPatch?.exists == true
  }

  /// The sizes of the files that the patches write. A chain may write the same file in each of its patches.
  func fileBytes(in content: LayeredSource) -> UInt64 {
    min(state.withLock(\.resultBytes), patches > 1 ? UInt64(content.tree.bytes) : .max)
  }

  /// An interrupted comparison may have fetched more of the changes than the patches would save.
  private func checkPartialFiles(against start: [UInt8]) throws {
    guard let (total, present) = sink?.inheritedBytes, present > 0,
      let header = try? RootPatchHeader(decoding: start[...]), patches == 1
    else { return }
    if byteCount > max(header.putBytes, total) - present + (64 << 10) { throw PatchBase.UnsuitablePath() }
  }

  private func save(_ part: [UInt8], _ state: inout State) -> Bool {
    guard let saved = state.file else { return false }
    let offset = UInt64(Digest.byteCount) + state.received
    guard (try? saved.file.write(part, at: offset, path: saved.path)) == nil else {
      return true
    }
    sink?.savedPatch?.remove()
    return false
  }

  private func decodeSaved(_ state: inout State) throws {
    while state.decoded < state.received, let saved = state.file {
      let count = Int(min(Self.readBytes, state.received - state.decoded))
      let offset = UInt64(Digest.byteCount) + state.decoded
      let part = try saved.file.bytes(at: offset, count: count, path: saved.path)
      guard count == part.count else { throw DamagedBeginning() }
      do { try decode(part, &state) } catch
        where inherited > 0 && (error is RootPatchError || error is SyncProtocolError)
      {
        throw DamagedBeginning()
      }
    }
  }

  private func decode(_ part: [UInt8], _ state: inout State) throws {
    try decoder.decode(part) { change in
      guard sink != nil, case .bytes(let value)? = change.put?.value, DirectoryKey.isRecord(change.key) else {
        return
      }
      state.resultBytes &+= (try? DirectoryRecord(decoding: value, path: change.key.dropLast()))?.size ?? 0
    }
    state.decoded += UInt64(part.count)
    stage.advance(.decodingPatch, by: part.count)
  }
}
