package import StreamDiffCore

/// Rebuilds the changes of a patch from its bytes and the content at its first root. Calls block.
///
/// The patch may be hostile. Each key is emitted at most once, the output stays within the size that the header states,
/// and a frame yields changes only after its SHA-256 has matched, except with `hashesOnce`. Use the changes only after
/// `finish`, and compare the resulting root with the header's. The base must not change until then.
package struct RootPatchDecoder: Sendable {
  package typealias Emit = (RootPatchChange) throws -> Void
  /// Ends the decoding by throwing. A few bytes of a patch can stand for minutes of work.
  package typealias Check = @Sendable () throws -> Void

  /// Sees the values in the prefix of a frame, just before that frame's changes.
  package typealias Trace = @Sendable (_ key: [UInt8], _ value: RawSpan) -> Void

  /// The prefix of a frame, and the values of which it consists.
  private struct Reads: Sendable {
    var prefix: [UInt8] = []
    var values: [(key: [UInt8], bytes: Int)] = []
  }

  /// The file between `beginFile` and `endFile`.
  private struct OpenList: Sendable {
    var list: FileList
    let old: IndexedFile?
    /// The file from which `keep` takes pieces.
    var source: FileList?
    /// For each old piece, whether the new list has it.
    var isKept: [Bool]
    /// The pieces of the new list that the old one lacks.
    var added = PieceIndex()
    /// The size of the new list's pieces so far.
    var size: UInt64 = 0

    /// Notes the piece that was appended to the list.
    /// - Parameter oldIndex: a position of the piece in the old list, if the caller knows one.
    /// - Returns: whether the file had no piece with this digest.
    mutating func note(_ digest: Digest, oldIndex: Int?) throws -> Bool {
      let known = oldIndex.flatMap { old?.index.isFirst($0) == true ? $0 : nil }
      guard let first = try known ?? old?.find(digest) else {
        return try added.add(digest, in: list.pieces) == nil
      }
      isKept[first] = true
      added.skip()
      return false
    }
  }

  /// The pieces that a `keep` step appends between two calls of `check`.
  private static let piecesPerCheck = 4096
  /// A smaller frame is decoded sooner than a thread takes it over.
  private static let leastSharedBytes: Int = 256 << 10

  package var trace: Trace?
  /// Skips the SHA-256 of large frames. The digests of their pieces enter the checksum of `finish` and the root, which reveal
  /// the same damage, only later.
  package var hashesOnce: Bool = false
  /// Without a store of its own, a patch can hold only a few megabytes.
  package var held: HeldPieces = HeldPieces()
  private var isHolding: Bool = false
  private let work: OrderedWork<(frame: DecodedFrame, reads: Reads)> = OrderedWork()
  private let root: Digest?
  private let kind: KeyspaceKind
  private let outputLimit: Int
  private let check: Check
  private let readsAhead: Bool
  private let spillDirectory: String?
  private var base: RootPatchContent
  private var frames = RootPatchFrameReader()
  private var totals = RootPatchTotals()
  /// Whether the last frame has been verified and run.
  package private(set) var isComplete = false
  private var file: OpenList?
  /// The keys that later steps may still change; `nil` if there are none.
  private var untouched: [UInt8]? = []

  /// - Parameters:
  ///   - root: the root of `base`; `nil` if `base` may differ from the patch's first root in paths that the patch does not use.
  ///   - outputLimit: the most bytes of keys and values that the patch may write.
  ///   - readsAhead: decodes frames on spare cores, and meanwhile reads the base for the next ones. The changes of a frame,
  ///     or its error, may then come from a later call of `decode`.
  ///   - spillDirectory: the place for the unnamed file of a long list; `nil` for `TMPDIR`.
  ///   - check: called before each step, and while a step searches the base.
  package init(
    base: any DeltaBase, root: Digest?, kind: KeyspaceKind, outputLimit: Int = .max, readsAhead: Bool = false,
    spillDirectory: String? = nil, limits: PieceListLimits = PieceListLimits(), check: @escaping Check = {}
  ) {
    self.base = RootPatchContent(base: base, limits: limits, check: check)
    self.spillDirectory = spillDirectory
    self.check = check
    self.readsAhead = readsAhead
    (self.root, self.kind, self.outputLimit) = (root, kind, outputLimit)
  }

  package var header: RootPatchHeader? { frames.header }

  /// Takes the next bytes of the patch. Paths ascend, but the changes within one file come in no particular order.
  /// - Throws: `RootPatchError`, or what the base or `emit` throws. The decoder cannot continue after an error.
  package mutating func decode(_ bytes: [UInt8], _ emit: Emit) throws {
    try frames.append(bytes)
    guard let header else { return }
    guard header.from == root ?? header.from, header.kind == kind else {
      throw RootPatchError("it starts at root \(header.from) of a \(header.kind) keyspace")
    }
    guard header.putBytes <= outputLimit else {
      throw RootPatchError("it writes \(header.putBytes) bytes; the limit is \(outputLimit)")
    }
    while true {
      let next = Result { try readFrame() }
      let hasFailed = (try? next.get()) == nil
      // An earlier frame's error comes first, because it may be the cause of a later one.
      while let (frame, reads) = try work.next(isDraining: hasFailed || frames.isComplete) {
        try run(frame, after: reads, emit)
      }
      guard try next.get() else { return }
    }
  }

  /// Reads the base for the next frame, and adds the frame to `work`.
  /// - Returns: false until another frame is complete.
  private mutating func readFrame() throws -> Bool {
    let isTraced = trace != nil
    var reads = Reads()
    let frame = try frames.next { plan in
      try base.prefix(of: plan) { if isTraced { reads.values.append(($0, $1)) } }
    }
    guard let frame else { return false }
    if isTraced { reads.prefix = frame.prefix }
    let isLarge = frame.dataBytes >= Self.leastSharedBytes
    let checksDigest = !(hashesOnce && isLarge)
    work.add(isShared: readsAhead && isLarge) { [reads] in
      (try DecodedFrame(frame, checksDigest: checksDigest), reads)
    }
    return true
  }

  /// - Throws: unless the patch is complete, and the emitted changes are those that the encoder saw.
  @discardableResult
  package func finish() throws(RootPatchError) -> RootPatchHeader {
    guard let header, isComplete, file == nil else { throw RootPatchError("it is truncated") }
    guard totals == header.totals else { throw RootPatchError("the rebuilt changes fail their checksum") }
    return header
  }

  private mutating func run(_ frame: DecodedFrame, after reads: Reads, _ emit: Emit) throws {
    var rest = reads.prefix[...]
    for (key, bytes) in reads.values {
      let value = rest.prefix(bytes)
      trace?(key, value.span.bytes)
      rest = rest.dropFirst(bytes)
    }
    var data = DecodedFrame.Cursor(frame)
    for step in frame.content.plan.steps {
      try check()
      try run(step, &data, emit)
    }
    isComplete = frame.content.plan.isLast
  }

  private mutating func run(_ step: RootPatchPlan.Step, _ data: inout DecodedFrame.Cursor, _ emit: Emit)
    throws
  {
    func appendPiece() throws {
      let (item, bytes, origins) = data.next()
      guard !isHolding || held.append(bytes) else { throw RootPatchError("it holds too many pieces") }
      try append(hashed: item, bytes, origins: origins, emit)
    }
    switch step {
    case .put(let key, _, _):
      try claim(KeyRange(from: key, to: key + [0]))
      let (item, bytes, _) = data.next()
      try put(key, item, .bytes(bytes), emit)
    case .delete(let key):
      try claim(KeyRange(from: key, to: key + [0]))
      try delete(key, emit)
    case .deleteAll(let prefix):
      try claim(KeyRange(under: prefix))
      let base = base
      try base.forEachRecord(under: prefix) { try delete($0.key, bytes: $0.valueBytes, emit) }
    case .beginFile(let key, let head): try beginFile(key, head: head)
    case .source(let key):
      let source = try base.file(key)
      guard file != nil, source != nil else { throw RootPatchError("it names a file that the base lacks") }
      file?.source = source
    case .keep(let pieces): try keep(pieces, emit)
    case .cut(let bytes):
      let end = data.offset + bytes
      while data.offset < end { try appendPiece() }
    case .piece: try appendPiece()
    case .again(let index):
      guard index < file?.list.pieces.count ?? 0, let item = try file?.list.pieces[index] else {
        throw RootPatchError("it repeats a piece that the file lacks")
      }
      try extendList(item)
      file?.added.skip()
    case .endFile: try endFile(emit)
    case .hold(let isOn): isHolding = isOn
    case .take(let pieces): try take(pieces, emit)
    }
  }

  /// Checks that a step's keys follow those of all earlier steps.
  private mutating func claim(_ keys: KeyRange) throws {
    guard file == nil, let untouched, !KeyOrder.precedes(keys.lower, untouched) else {
      throw RootPatchError("its steps are out of order")
    }
    self.untouched = keys.upper
  }

  // MARK: Files

  private mutating func beginFile(_ key: [UInt8], head: [UInt8]) throws {
    try claim(KeyRange(under: key))
    guard kind == .directory, DirectoryKey.isRecord(key), key.count - 1 <= DirectoryKey.maximumPathBytes
    else {
      throw RootPatchError("a file has an invalid key")
    }
    let old = try base.file(key)
    file = OpenList(
      list: FileList(path: key.dropLast(), head: head), old: try old.map(IndexedFile.init), source: old,
      isKept: Array(repeating: false, count: old?.pieces.count ?? 0))
  }

  private mutating func keep(_ pieces: Range<Int>, _ emit: Emit) throws {
    guard let source = file?.source, pieces.upperBound <= source.pieces.count else {
      throw RootPatchError("it keeps pieces that the base lacks")
    }
    let isOwn = source.path == file?.list.path
    for index in pieces {
      if (index + 1).isMultiple(of: Self.piecesPerCheck) { try check() }
      let piece = try source.pieces[index]
      try append(piece, .copy(of: source.key(of: piece)), oldIndex: isOwn ? index : nil, emit)
    }
  }

  private mutating func take(_ pieces: Range<Int>, _ emit: Emit) throws {
    guard pieces.upperBound <= held.count else {
      throw RootPatchError("it takes a piece that it has not held")
    }
    for number in pieces {
      try check()
      guard let bytes = held.piece(number) else { throw NoSpoolSpace() }
      try append(hashed: FileList.Item(of: bytes), bytes, origins: [], emit)
    }
  }

  private mutating func append(
    hashed item: FileList.Item, _ bytes: [UInt8], origins: [Range<Int>], _ emit: Emit
  ) throws {
    let place = file.map { (index: $0.list.pieces.count, offset: $0.size) }
    try append(item, .bytes(bytes)) {
      var change = RootPatchChange(key: $0.key, put: $0.put, origins: origins)
      change.isHashedPiece = true
      change.place = place
      try emit(change)
    }
  }

  private mutating func extendList(_ item: FileList.Item) throws {
    let (limits, directory) = (base.limits, spillDirectory)
    guard let count = file?.list.pieces.count, count < limits.longest, item.length > 0 else {
      throw RootPatchError("a piece is empty, outside a file, or beyond the limit of a file")
    }
    try file?.list.pieces.append(item, holding: limits.held, spillDirectory: directory)
    file?.size += UInt64(item.length)
  }

  /// Adds a piece to the new list, and emits it unless the file already has it.
  private mutating func append(
    _ item: FileList.Item, _ value: @autoclosure () -> RootPatchChange.Value, oldIndex: Int? = nil,
    _ emit: Emit
  ) throws {
    try extendList(item)
    guard try file?.note(item.digest, oldIndex: oldIndex) == true, let path = file?.list.path else { return }
    try put(DirectoryKey.piece(path, item.digest), item, value(), emit)
  }

  private mutating func endFile(_ emit: Emit) throws {
    guard let file = file.take() else { throw RootPatchError("a file ends before it begins") }
    let path = file.list.path
    var oldPages: [Digest: Int] = [:]
    try file.old?.list.deriveRecord { page, _ in oldPages[page.digest] = page.length }
    let record = try file.list.deriveRecord { page, value in
      guard oldPages.removeValue(forKey: page.digest) == nil else { return }
      try put(DirectoryKey.page(path, page.digest), page, .bytes(value), emit)
    }
    guard record.count <= Limits.valueBytes else { throw RootPatchError("a record is too large") }
    try put(file.list.recordKey, record, emit)
    for (page, bytes) in oldPages.sorted(by: { $0.key < $1.key }) {
      try delete(DirectoryKey.page(path, page), bytes: bytes, emit)
    }
    guard let old = file.old else { return }
    for index in file.isKept.indices where !file.isKept[index] && old.index.isFirst(index) {
      let piece = try old.list.pieces[index]
      try delete(old.list.key(of: piece), bytes: piece.length, emit)
    }
  }

  // MARK: Output

  private mutating func put(_ key: [UInt8], _ value: [UInt8], _ emit: Emit) throws {
    try put(key, FileList.Item(of: value), .bytes(value), emit)
  }

  private mutating func put(
    _ key: [UInt8], _ item: FileList.Item, _ value: RootPatchChange.Value, _ emit: Emit
  ) throws {
    var hash = SHA256()
    let record = item.record(under: key, using: &hash)
    totals.add(put: record)
    guard totals.putBytes <= header?.putBytes ?? 0 else {
      throw RootPatchError("it writes more than its header states")
    }
    try emit(RootPatchChange(key: key, put: (record, value)))
  }

  private mutating func delete(_ key: [UInt8], bytes: Int = 0, _ emit: Emit) throws {
    totals.add(deletionOf: key)
    var change = RootPatchChange(key: key, put: nil)
    change.deletedBytes = bytes
    try emit(change)
  }
}
