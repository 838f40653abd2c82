package import StreamDiffCore

/// Encodes the patch between two contents of a keyspace, one frame at a time. Calls block.
///
/// The first guess of a frame's prefix aligns the two versions of a file by their shared pieces, and takes the dropped
/// pieces within 1 MiB of the old position. The encoder gives up when the patch exceeds its budget, or both 4 MiB and
/// three quarters of the put bytes. The largest file takes up to 300 MB of memory here, and about 150 MB in the
/// decoder.
package struct RootPatchEncoder {
  /// The header or one frame of a patch.
  package struct Part: Sendable {
    package let bytes: [UInt8]
    /// The size of the new values in it.
    package let contentBytes: Int
    let isLast: Bool
  }

  /// A long list of another file serves as a source if it has at most this many pieces for each one of the new file.
  /// Indexing it for every small file would take too long.
  private static let longSourceRatio = 64

  /// Decides the usual level of each frame, unless a call names one.
  package var effort: @Sendable () -> PatchEffort = { .thorough }
  /// Returns the level that a frame gets instead of its usual one. Any thread may call it.
  var chooseLevel: @Sendable (_ usual: Int32) -> Int32 = { $0 }
  /// See `RootPatchBuilder.didPack`. An estimate does not call it.
  var didPack: (CodecProbeResult) -> Void = { _ in }
  /// Asked for each frame. The bytes of the patch do not depend on the answers.
  package var usesSpareCores: () -> Bool = { true }
  /// See `RootPatchBuilder.didSendWhole`. An estimate does not call it.
  var didSendWhole: (_ path: [UInt8], _ bytes: Int) -> Void = { _, _ in }
  package let header: RootPatchHeader
  private let old: RootPatchContent
  private let new: RootPatchContent
  private let changes: ChangeList
  package let sample: ChangeSample
  private let omitted: Set<[UInt8]>
  private let files: ChangedFiles
  private let repeats: RepeatedPieces?
  /// The `ListChanges.checksum` of each path with a new record, in key order. Empty if this program has cut both contents.
  private let checksums: [Int32]
  private let search: BaseSearch?

  /// Compares the contents, without reading values.
  /// - Parameters:
  ///   - omitted: paths of a directory that the patch neither changes nor reads.
  ///   - searches: whether the encoder may read samples of the whole base to find moved content.
  package init(
    from base: any SyncSource, to target: any SyncSource, kind: KeyspaceKind,
    omitting omitted: Set<[UInt8]> = [], searches: Bool = true, limits: PieceListLimits = PieceListLimits()
  ) throws {
    try self.init(
      ChangeList(from: base, to: target), kind: kind, omitting: omitted, searches: searches, limits: limits)
  }

  package init(
    _ changes: ChangeList, kind: KeyspaceKind, omitting omitted: Set<[UInt8]> = [],
    searches: Bool = true, limits: PieceListLimits = PieceListLimits()
  ) throws {
    let (base, target) = (changes.base, changes.target)
    self.changes = changes
    self.omitted = omitted
    old = RootPatchContent(source: base, limits: limits)
    new = RootPatchContent(source: target, limits: limits)
    var totals = RootPatchTotals()
    var sample = ChangeSample()
    var repeats = RepeatedPieces()
    // A short list, with its pages, is recorded in full.
    var files = ChangedFiles(
      memory: SessionLimits.pulledChangesBytes,
      sampledBeyond: limits.short + limits.short / PieceList.minimumPageItems + 1)
    var checksums: [Int32] = []
    var file: (key: [UInt8], changes: ListChanges) = ([], ListChanges())
    try changes.forEach { key, before, record in
      guard !omitted.hasPath(of: key) else { return }
      sample.add(from: before, to: record, in: kind)
      if let record { totals.add(put: record) } else { totals.add(deletionOf: key) }
      guard kind == .directory else { return }
      if !changes.hasOwnLayout, DirectoryKey.isRecord(key), record != nil {
        file = (key, ListChanges())
        checksums.append(0)
      }
      if !checksums.isEmpty, key.starts(with: file.key) {
        file.changes.note(key, from: before, to: record)
        checksums[checksums.count - 1] = file.changes.checksum
      }
      let change = record.map { PlannedOperation.Change.put(valueBytes: $0.valueBytes) } ?? .delete
      let operation = PlannedOperation(key: key, change: change, expectation: .any)
      files.add([operation])
      repeats.expect(operation)
    }
    self.files = files
    self.repeats = repeats.areSignificant(in: totals.putBytes) ? repeats : nil
    self.checksums = checksums
    self.sample = sample
    search =
      searches && kind == .directory && !(base is SignatureBase)
      ? BaseSearch(from: base, to: target, newBytes: totals.putBytes, omitting: omitted) : nil
    header = RootPatchHeader(
      kind: kind, from: base.tree.root, to: KeyspacePosition(target.tree), totals: totals)
  }

  /// Encodes the patch into a spool, unless it turns out not to pay.
  /// - Parameters:
  ///   - level: zstd's level; by default `RootPatchPolicy` chooses it.
  ///   - report: called after each frame. An error ends the encoding.
  /// - Returns: `nil` as soon as the patch saves too little for `policy`, or does not fit the spool.
  package func patch(
    policy: RootPatchPolicy, into spool: PatchSpool, level: Int32? = nil,
    report: @escaping (RootPatchProgress) throws -> Void = { _ in }
  ) throws -> RootPatch? {
    struct Abandoned: Error {}
    var policy = policy
    policy.patchBytes = min(policy.patchBytes, spool.capacity)
    var (spool, progress) = (spool, RootPatchProgress(output: RootPatchHeader.byteCount))
    var fruitless: Int? = 0
    var builder = makeBuilder(level: level) { bytes, frame, _ in
      progress.add(frame)
      guard progress.output <= policy.largestPatch(header) else { throw Abandoned() }
      try spool.append(bytes)
      try report(progress)
      guard try mayPay(after: frame, fruitless: &fruitless, policy) else { throw Abandoned() }
    }
    do {
      try spool.append(header.encoded)
      try encode(into: &builder)
    } catch  where error is Abandoned || error is PatchFiles.NoSpace { return nil }
    return spool.finish(header, sample: sample)
  }

  /// - Parameter fruitless: the content of the fruitless frames so far; `nil` once the estimate has been made.
  private func mayPay(after frame: RootPatchProgress, fruitless: inout Int?, _ policy: RootPatchPolicy) throws
    -> Bool
  {
    if policy.isFruitless(frame) { fruitless? += frame.content }
    guard let content = fruitless, policy.needsEstimate(header, fruitless: content) else { return true }
    fruitless = nil
    return policy.isWorthContinuing(header, estimate: try estimate())
  }

  /// Estimates the whole patch from 6 to 32 samples of at least 64 KiB, which are spread evenly over the new values.
  package func estimate() throws -> RootPatchProgress {
    let count = min(32, max(6, header.putBytes >> 23))
    var samples = RootPatchProgress()
    let sampling = RootPatchBuilder.Sampling(spacing: header.putBytes / count + 1, search: search)
    var builder = makeBuilder(level: 3, sampling: sampling) { _, frame, _ in samples.add(frame) }
    try encode(into: &builder)
    return samples.scaled(toContent: builder.sampling?.content ?? 0)
  }

  /// Encodes a patch that travels meanwhile.
  /// - Parameter level: zstd's level; by default `RootPatchPolicy` chooses it.
  /// - Throws: `Fallback.littleResemblance` with `onlyIfItPays`, if an estimate shows that the base saves little.
  package func stream(level: Int32? = nil, onlyIfItPays: Bool, write: @escaping (Part) throws -> Void) throws
  {
    try write(Part(bytes: header.encoded, contentBytes: 0, isLast: false))
    var fruitless: Int? = onlyIfItPays ? 0 : nil
    var builder = makeBuilder(level: level) { bytes, frame, isLast in
      guard try isLast || mayPay(after: frame, fruitless: &fruitless, RootPatchPolicy(patchBytes: .max))
      else {
        throw Fallback.littleResemblance
      }
      try write(Part(bytes: bytes, contentBytes: frame.content, isLast: isLast))
    }
    try encode(into: &builder)
  }

  private func makeBuilder(
    level: Int32?, sampling: RootPatchBuilder.Sampling? = nil, write: @escaping RootPatchBuilder.Write
  ) -> RootPatchBuilder {
    var builder = RootPatchBuilder(
      header, base: old, target: new,
      level: { [chooseLevel, header, effort] in
        level ?? chooseLevel(RootPatchPolicy.level(forPutBytes: header.putBytes, effort: effort()))
      },
      effort: effort, search: search, sampling: sampling, write: write)
    builder.usesSpareCores = usesSpareCores
    builder.repeats = repeats
    builder.signatures = changes.base as? SignatureBase
    if sampling == nil { (builder.didSendWhole, builder.didPack) = (didSendWhole, didPack) }
    builder.checksCuts = !changes.hasOwnLayout
    return builder
  }

  private func encode(into builder: inout RootPatchBuilder) throws {
    var (files, new, checksums) = (files, new, checksums[...])
    // The last prefix of each length that was examined, and whether its steps cover all keys under it.
    var examined: [(prefix: [UInt8], isCovered: Bool)] = [([], false), ([], false)]
    func isCovered(_ key: [UInt8], isDeleted: Bool) throws -> Bool {
      guard header.kind == .directory, let end = key.firstIndex(of: 0) else { return false }
      if !isDeleted, DirectoryKey.isRecord(key) {
        let list = try FileList(key, in: new)
        let checksum = checksums.popFirst()
        let encoder = try list.flatMap { try listEncoder(for: $0, checksum, &files, base: &builder.base) }
        try encoder?.encode(into: &builder)
        examined[0] = (key, encoder != nil)
      }
      // First the whole path, then its pages or its pieces.
      for depth in 0...1 where end + depth < key.count {
        if examined[depth].prefix[...] != key[...(end + depth)] {
          let prefix = Array(key[...(end + depth)])
          let isEmpty = try isDeleted && new.records(in: KeyRange(under: prefix), limit: 1).isEmpty
          if isEmpty { try builder.add(.deleteAll(prefix: prefix)) }
          examined[depth] = (prefix, isEmpty)
        }
        if examined[depth].isCovered { return true }
      }
      return false
    }
    try changes.forEachPage(of: RootPatchContent.keysPerRead) { page in
      let page = page.filter { !omitted.hasPath(of: $0.key) }
      let records = page.filter {
        header.kind == .directory && $0.new != nil && DirectoryKey.isRecord($0.key)
      }
      try new.readAhead(records.map { ($0.key, $0.new) })
      try builder.base.readAhead(records.map { ($0.key, $0.old) })
      for (key, before, after) in page where try !isCovered(key, isDeleted: after == nil) {
        if let after { try builder.put(after, replacing: before) } else { try builder.add(.delete(key: key)) }
      }
    }
    try builder.endFrame(isLast: true)
  }

  /// - Parameter checksum: that of the file's changes, or `nil` if this program has cut both contents.
  /// - Returns: `nil` unless the file's two lists explain all its changes.
  private func listEncoder(
    for list: FileList, _ checksum: Int32?, _ files: inout ChangedFiles, base: inout RootPatchContent
  ) throws -> FileListEncoder? {
    let file = try IndexedFile(list)
    let own = try base.file(list.recordKey).map(IndexedFile.init)
    guard try explainsChanges(from: own, to: file, checksum) else { return nil }
    var sources = own.map { [$0] } ?? []
    let (previous, others) = files.origins(of: file.list.path)
    for path in [previous] + others
    where path != file.list.path && !sources.contains(where: { $0.list.path == path }) {
      guard let list = try base.file(DirectoryKey.record(path)), canAdd(list, to: sources, of: file.list)
      else { continue }
      let source = try IndexedFile(list)
      if try changes.hasOwnLayout || source.hasUsualLayout(in: old) { sources.append(source) }
    }
    return try FileListEncoder(
      file: file, sources: sources, previous: sources.firstIndex { $0.list.path == previous })
  }

  /// - Parameter own: `nil` for a new file, and if the old entry is no file or has too long a list.
  private func explainsChanges(from own: IndexedFile?, to file: IndexedFile, _ checksum: Int32?) throws
    -> Bool
  {
    guard let checksum else {
      return try own != nil || old.records(in: KeyRange(under: file.list.recordKey), limit: 1).isEmpty
    }
    return try ListChanges(from: own, to: file)?.checksum == checksum
  }

  /// The decoder keeps the lists of all sources of one file, and the encoder their indices.
  private func canAdd(_ list: FileList, to sources: [IndexedFile], of file: FileList) -> Bool {
    let lists = sources.map(\.list) + [list]
    return lists.reduce(0) { $0 + $1.weight } <= RootPatchLimits.shortFilePieces
      && lists.reduce(0) { $0 + $1.pieces.count } <= RootPatchLimits.filePieces
      && list.pieces.count <= max(old.limits.short, Self.longSourceRatio * file.pieces.count)
  }
}

extension Set<[UInt8]> {
  /// Whether this set of paths has the one to which a directory's key belongs.
  package func hasPath(of key: [UInt8]) -> Bool { !isEmpty && contains(Array(DirectoryKey.path(of: key))) }
}

extension KeyspacePosition {
  fileprivate init(_ tree: MerkleTree) { self.init(root: tree.root, entries: tree.count, bytes: tree.bytes) }
}
