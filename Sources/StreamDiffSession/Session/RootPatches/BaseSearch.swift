import StreamDiffCore

/// A sampled index of the files that a patch may read, which is built when a frame first needs it. An encoding and its
/// estimate share one. Calls block.
///
/// An address has the number of a file in its high bits, and an offset in the low ones.
final class BaseSearch {
  private struct File {
    let key: [UInt8]
    /// The offset of every `markDistance`th piece.
    var marks: [Int] = []
    var bytes: Int = 0
    var isReadable: Bool = true
  }

  private static let maximumFiles: Int = 1 << 16
  private static let markDistance: Int = 64
  /// No file is larger than a quarter of this range, and it starts in the middle.
  private static let offsetBits: Int = 40
  /// Keys of found files in one frame's plan, which has the keys of its steps and of its first guess besides.
  private static let keyBytes: Int = RootPatchLimits.keyBytes / 4

  let budget: SearchBudget
  private let contents: (old: any SyncSource, new: any SyncSource)
  private let omitted: Set<[UInt8]>
  /// `nil` until they are listed.
  private var files: [File]?
  private var index: SimilarityIndex = SimilarityIndex()
  /// The distance between indexed pieces; `nil` without an index.
  private var spacing: Int?
  /// The pieces that were read last. The next read often begins among them.
  private var recent: (address: Int, bytes: [UInt8]) = (0, [])
  private var deflate: DeflateSearch

  /// - Returns: `nil` if the change is too small to pay for a search.
  init?(from old: any SyncSource, to new: any SyncSource, newBytes: Int, omitting omitted: Set<[UInt8]>) {
    guard let budget = SearchBudget(newBytes: newBytes, baseEntries: old.tree.count) else { return nil }
    (self.budget, contents, self.omitted) = (budget, (old, new), omitted)
    deflate = DeflateSearch(newBytes: newBytes)
  }

  var hasIndex: Bool { spacing != nil }

  /// New content of this size covers a few indexed pieces, once the index is as dense as it can get.
  var sampleBytes: Int { 4 * FastCDC.average * budget.leastSpacing(inBaseOf: contents.old.tree.bytes) }

  /// Builds the index, or makes it denser, if a budget pays for that.
  /// - Returns: whether it did.
  func extend(within budget: SearchBudget, reading base: inout RootPatchContent) throws -> Bool {
    guard budget.paysForIndex else { return false }
    var files = try files ?? listFiles()
    defer { self.files = files }
    let next = budget.spacing(inBaseOf: files.reduce(0) { $0 + $1.bytes }, current: spacing)
    guard !files.isEmpty, next != spacing else { return false }
    var count = 0
    for number in files.indices where files[number].isReadable {
      let sampled = try unlessSourceChanged { try sample(&files[number], number, every: next, &count, &base) }
      files[number].isReadable = sampled == true
    }
    index.sort()
    spacing = next
    return true
  }

  /// Adds the old content of a frame's new pieces to its references.
  /// - Returns: the size of the pieces whose old content was found.
  func find(
    _ pieces: [ContentLocator.Piece], in data: [UInt8], with locator: inout ContentLocator,
    for references: inout FrameReferences, reading base: inout RootPatchContent
  ) throws -> Int {
    let found = try locator.locate(pieces, in: data, with: index) { addresses in
      try unlessSourceChanged { try read(addresses, &base) } ?? nil
    }
    for addresses in found.addresses where references.keyBytes < Self.keyBytes {
      guard let (list, indices, _) = try self.pieces(at: addresses, &base) else { continue }
      try references.add(indices, of: list)
    }
    return found.bytes
  }

  /// Finds the old deflate blocks that the first attempt at a frame has missed.
  /// - Returns: `nil` if they are not worth another attempt.
  func findStreams(
    missedBy packed: FramePacker.Packed, of input: FramePacker.Input, reading base: inout RootPatchContent
  )
    throws -> FrameReferences?
  {
    let missed = packed.misses.fingerprints
    guard deflate.index.note(missed: missed, of: packed.misses.codedBytes, weight: input.weight)
    else { return nil }
    try deflate.extend(reading: &base, footprint: readableFiles)
    var references = input.guess.withoutPieces
    for place in deflate.index.places(of: missed, improving: packed.bytes.count)
    where references.keyBytes < Self.keyBytes {
      guard let key = deflate.key(ofFile: place.file), let list = try base.file(key) else { continue }
      try references.add(place.pieces, of: list)
    }
    guard references.bytes(outside: input.guess) > 0 else { return nil }
    references.add(input.guess)
    return references
  }

  private func readableFiles() throws -> PatchFootprint {
    try PatchFootprint(from: contents.old, to: contents.new)?.removing(where: omitted.contains)
      ?? PatchFootprint([])
  }

  private func listFiles() throws -> [File] {
    let footprint = try readableFiles()
    return (footprint.entries + footprint.unchanged)
      .filter { $0.oldBytes >= PatchFootprint.leastBytes }
      .prefix(Self.maximumFiles).map { File(key: DirectoryKey.record($0.path), bytes: $0.oldBytes) }
  }

  /// Indexes the pieces of a file that the present index lacks.
  /// - Parameter count: the pieces of earlier files.
  /// - Returns: whether a patch can refer to the file.
  private func sample(
    _ file: inout File, _ number: Int, every next: Int, _ count: inout Int, _ base: inout RootPatchContent
  ) throws -> Bool {
    guard let list = try base.file(file.key) else { return false }
    var batch: [(key: [UInt8], address: Int)] = []
    func readBatch() throws {
      let pieces = exchange(&batch, with: [])
      guard !pieces.isEmpty else { return }
      try base.readValues(pieces.map(\.key)) { index.add($1, at: pieces[$0].address) }
    }
    var (marks, offset) = ([Int](), 0)
    try list.pieces.forEach { position, piece in
      if position.isMultiple(of: Self.markDistance) { marks.append(offset) }
      if count.isMultiple(of: next), spacing.map(count.isMultiple) != true {
        batch.append((list.key(of: piece), Self.start(ofFile: number) + offset))
        if batch.count == RootPatchContent.keysPerRead { try readBatch() }
      }
      (offset, count) = (offset + piece.length, count + 1)
    }
    try readBatch()
    file.marks = marks
    return true
  }

  private static func start(ofFile number: Int) -> Int { number << offsetBits + 1 << (offsetBits - 1) }

  /// The pieces that overlap some addresses, and the address of the first.
  private func pieces(at addresses: Range<Int>, _ base: inout RootPatchContent) throws
    -> (list: FileList, indices: Range<Int>, address: Int)?
  {
    let number = addresses.lowerBound >> Self.offsetBits
    guard files?.indices.contains(number) == true, let file = files?[number], file.isReadable,
      !file.marks.isEmpty,
      let list = try base.file(file.key)
    else { return nil }
    let start = Self.start(ofFile: number)
    let mark = max(0, file.marks.partitioningIndex { start + $0 > addresses.lowerBound } - 1)
    var (end, address) = (mark * Self.markDistance, start + file.marks[mark])
    var first: (index: Int, address: Int)?
    while end < list.pieces.count, address < addresses.upperBound {
      let next = try address + list.pieces[end].length
      if first == nil, next > addresses.lowerBound { first = (end, address) }
      (end, address) = (end + 1, next)
    }
    return first.map { (list, $0.index..<end, $0.address) }
  }

  /// Addresses beyond the ends of the file read as zeros.
  private func read(_ addresses: Range<Int>, _ base: inout RootPatchContent) throws -> [UInt8]? {
    if addresses.lowerBound < recent.address || addresses.upperBound > recent.address + recent.bytes.count {
      // Reading ahead pays once the locator follows a shift.
      let follows = (recent.address...recent.address + recent.bytes.count).contains(addresses.lowerBound)
      let wanted = addresses.lowerBound..<addresses.upperBound + (follows ? 16 * FastCDC.average : 0)
      guard let (list, indices, address) = try pieces(at: wanted, &base) else { return nil }
      recent = (address, try base.read(indices, of: list).bytes)
    }
    let held = addresses.clamped(to: recent.address..<recent.address + recent.bytes.count)
    guard held.overlaps(addresses) else { return nil }
    var bytes = [UInt8](repeating: 0, count: held.lowerBound - addresses.lowerBound)
    bytes += recent.bytes[held.lowerBound - recent.address..<held.upperBound - recent.address]
    return bytes + repeatElement(0, count: addresses.upperBound - held.upperBound)
  }
}
