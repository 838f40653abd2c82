/// Chooses the base of each command in one round of a push.
///
/// The base of a changed or deleted entry is its old version. A new piece has none, and its file's new list arrives
/// after it. But the sender's deltas make the leader read the right old pieces: first the dropped pieces of a file in
/// file order, to sign them, and then again those that a delta copies from. The selector learns from these reads, or
/// from the `PatchOrigins` of a push that came as a patch.
///
/// A leader with slow followers therefore asks even a nearby sender for deltas. If the sender declines, large and
/// renamed files may travel unpatched. A base leaves out the keys that earlier commands of the round have replaced,
/// because a follower may have applied those commands.
package struct BaseSelector: Sendable {
  /// The pieces of an old file that the session has read.
  private struct OldFile {
    /// In the order of their first reads.
    var pieces: [ContentID] = []
    var positions: [ContentID: Int] = [:]
    /// Pieces that moved to another path unchanged.
    var moved: Set<ContentID> = []
    /// The position that probably corresponds to the next new piece.
    var cursor = 0
  }

  /// Memory for what the session has read. When it is used up, the selector starts over.
  private static let memoryBytes = 32 << 20
  private static let bytesPerPiece = 96
  /// Replaced keys that are remembered. Beyond them a base may name an entry that followers no longer have.
  private static let maximumReplaced = 256 << 10
  /// Old pieces on each side of the expected range, for insertions and deletions.
  private static let margin = 8
  /// Without reads, an old file is the base if it has at most this many pieces for each new one.
  private static let maximumUnreadRatio = 32

  private let kind: KeyspaceKind
  private var files: [[UInt8]: OldFile] = [:]
  /// For each piece or page that was read, the last path under which it was.
  private var holders: [ContentID: [UInt8]] = [:]
  /// The old paths of renamed files.
  private var origins: [[UInt8]: [UInt8]] = [:]
  /// Positions of the pieces that were read again since the last command, by path.
  private var anchors: [[UInt8]: [Int]] = [:]
  private var room = Self.memoryBytes
  /// Hashes of the keys that earlier commands replace or delete. A follower may have applied these commands.
  private var replaced: Set<Int> = []
  private var pages: PageIndex?
  /// Set if the round's operations are made from a client's patch.
  package var patch: PatchOrigins?

  package init(kind: KeyspaceKind) { self.kind = kind }

  /// Notes values that the session read to sign or to rebuild the operations of the next command.
  package mutating func noteReads(of keys: [[UInt8]]) {
    guard kind == .directory else { return }
    if room < 0 { (files, holders, origins, anchors, room) = ([:], [:], [:], [:], Self.memoryBytes) }
    var path: [UInt8] = []
    for key in keys {
      guard let id = ContentID(key: key) else { continue }
      if ContentID.path(of: key) != path[...] {
        path = Array(ContentID.path(of: key))
        room -= 256 + 2 * path.count
      }
      room -= Self.bytesPerPiece
      holders[id] = path
      guard id.isPiece else { continue }
      if let position = files[path]?.positions[id] {
        anchors[path, default: []].append(position)
      } else {
        let position = files[path]?.pieces.count ?? 0
        files[path, default: OldFile()].positions[id] = position
        files[path]?.pieces.append(id)
      }
    }
  }

  /// Returns the base for the next command. Call it for every command, in order. Blocks.
  package mutating func select(for operations: EncodedOperations, in base: some EntryPatchBase) throws
    -> [BaseReference]
  {
    patch?.load(for: operations)
    var references: [BaseReference] = []
    var newPieces: [(path: [UInt8], count: Int)] = []
    var tracedPieces: [ContentID] = []
    var changed: [Int] = []
    defer {
      anchors = [:]
      if replaced.count < Self.maximumReplaced { replaced.formUnion(changed) }
    }
    var lists: [(key: [UInt8], value: Range<Int>)] = []
    for operation in operations {
      let key = Array(operations.bytes[operation.key])
      let id = kind == .directory ? ContentID(key: key) : nil
      let path = Array(ContentID.path(of: key))
      // A piece's key names its value, so a put without an expectation does not change one.
      let replaces = operation.expectation != .absent && (id == nil || operation.expectation != .any)
      if operation.kind == .delete || replaces {
        let own = BaseReference(
          key: id?.shortKey(at: path) ?? key, isShort: id != nil,
          use: operation.kind == .put ? .entry : .digest)
        references.append(own)
        changed.append(own.key.hashValue)
      }
      guard kind == .directory, operation.kind == .put else { continue }
      if let id, let holder = holders[id] ?? patch?.holder(of: id), holder != path {
        references.append(Self.reference(to: id, at: holder))
        files[holder]?.moved.insert(id)
        if origins[path] == nil { setOrigin(of: path, to: holder) }
      } else if id?.isPiece != true {
        lists.append((key, operation.value))
      } else if let id, patch?.hasSources(for: id) == true {
        tracedPieces.append(id)
      } else if newPieces.last?.path == path {
        newPieces[newPieces.count - 1].count += 1
      } else {
        newPieces.append((path, 1))
      }
    }
    let traced = (patch?.sources(of: tracedPieces) ?? []).map { Self.reference(to: $0.id, at: $0.path) }
    let pieces = traced + (try oldPieces(for: newPieces, in: base))
    for (key, value) in lists { references += try oldLists(for: key, operations.bytes[value], in: base) }
    var seen: Set<BaseReference> = []
    return (references + pieces).filter { !replaced.contains($0.key.hashValue) && seen.insert($0).inserted }
  }

  private mutating func setOrigin(of path: [UInt8], to origin: [UInt8]) {
    origins[path] = origin
    room -= 128 + path.count
  }

  private static func reference(to id: ContentID, at path: [UInt8]) -> BaseReference {
    BaseReference(key: id.shortKey(at: path), isShort: true, use: id.isPiece ? .piece : .entry)
  }

  /// The record of a renamed file's old path, or the old pages that share pieces with a new page.
  private mutating func oldLists(for key: [UInt8], _ value: ArraySlice<UInt8>, in base: some EntryPatchBase)
    throws -> [BaseReference]
  {
    let path = Array(ContentID.path(of: key))
    guard ContentID(key: key) != nil else {
      return origins[path].map { [BaseReference(key: $0 + [0], use: .entry)] } ?? []
    }
    if pages?.path != path { pages = try PageIndex(path, in: base) }
    if pages?.isEmpty == true, let origin = origins[path] {
      pages = try PageIndex(path, storedAt: origin, in: base)
    }
    return (pages?.shortKeys(ofPagesLike: value) ?? []).map {
      BaseReference(key: $0, isShort: true, use: .entry)
    }
  }

  private mutating func oldPieces(for newPieces: [(path: [UInt8], count: Int)], in base: some EntryPatchBase)
    throws -> [BaseReference]
  {
    var references: [BaseReference] = []
    var unmatched: [(path: [UInt8], count: Int)] = []
    for (path, count) in newPieces {
      // A changed file may also copy a few pieces from another one, so its own path comes first.
      let sources = [path, origins[path]].compactMap(\.self).filter { files[$0] != nil }
      for source in sources { references += window(in: source, for: count) }
      if !sources.isEmpty { continue }
      let limit = Self.maximumUnreadRatio * count
      let stored = try base.records(in: [ContentID.range(ofPieces: true, at: path)], limit: limit + 1)
      if stored.isEmpty { unmatched.append((path, count)) }
      guard stored.count <= limit else { continue }
      references += stored.compactMap { ContentID(key: $0.key) }.map { Self.reference(to: $0, at: path) }
    }
    // The remaining anchors belong to files that were both renamed and changed.
    guard !unmatched.isEmpty else { return references }
    let origins = anchors.keys.sorted(by: KeyOrder.precedes)
    if origins.count == 1, unmatched.count == 1 { setOrigin(of: unmatched[0].path, to: origins[0]) }
    let count = unmatched.reduce(0) { $0 + $1.count }
    for origin in origins { references += window(in: origin, for: count) }
    return references
  }

  /// The anchors of an old file, and about twice `count` pieces around their median or else around the cursor.
  private mutating func window(in path: [UInt8], for count: Int) -> [BaseReference] {
    let anchors = (anchors.removeValue(forKey: path) ?? []).sorted()
    guard var file = files.removeValue(forKey: path) else { return [] }
    defer { files[path] = file }
    let center = min(
      file.pieces.count, anchors.isEmpty ? file.cursor + count / 2 : anchors[anchors.count / 2])
    let reach = count + Self.margin
    let isDropped = { [file] (position: Int) in !file.moved.contains(file.pieces[position]) }
    let before = Array((0..<center).reversed().lazy.filter(isDropped).prefix(reach))
    let after = Array((center..<file.pieces.count).lazy.filter(isDropped).prefix(reach))
    file.cursor = after.dropFirst((count + 1) / 2).first ?? file.pieces.count
    return Set(before + after + anchors).sorted().map { Self.reference(to: file.pieces[$0], at: path) }
  }
}

/// Finds the old pages of a large file that list the same pieces as a new page.
private struct PageIndex: Sendable {
  /// More than a record lists.
  private static let maximumPages = 32 << 10
  /// A file of the largest size has about half as many.
  private static let maximumSamples = 1 << 20
  private static let pagesPerRead = 32

  /// The path of the new pages.
  let path: [UInt8]
  private var shortKeys: [[UInt8]] = []
  /// For every sixteenth piece, the position of its page in `shortKeys`.
  private var samples: [UInt64: Int] = [:]

  init(_ path: [UInt8], storedAt origin: [UInt8]? = nil, in base: some EntryPatchBase) throws {
    self.path = path
    let range = ContentID.range(ofPieces: false, at: origin ?? path)
    let keys = try base.records(in: [range], limit: Self.maximumPages).map(\.key).filter {
      ContentID(key: $0) != nil
    }
    shortKeys = keys.map(ContentID.shortened)
    for start in stride(from: 0, to: keys.count, by: Self.pagesPerRead)
    where samples.count < Self.maximumSamples {
      let values = try base.values(of: Array(keys[start...].prefix(Self.pagesPerRead)))
      for (offset, page) in values.enumerated() {
        for sample in Self.samples(in: (page ?? [])[...]) { samples[sample] = start + offset }
      }
    }
  }

  var isEmpty: Bool { shortKeys.isEmpty }

  func shortKeys(ofPagesLike page: ArraySlice<UInt8>) -> [[UInt8]] {
    Set(Self.samples(in: page).compactMap { samples[$0] }).sorted().map { shortKeys[$0] }
  }

  private static func samples(in page: ArraySlice<UInt8>) -> [UInt64] {
    stride(from: page.startIndex, through: page.endIndex - ContentID.itemBytes, by: ContentID.itemBytes)
      .filter { page[$0] < 16 }.map { page[$0..<$0 + 8].reduce(0) { $0 << 8 | UInt64($1) } }
  }
}

extension ContentID {
  /// The keys of a file's pieces, or of its pages.
  fileprivate static func range(ofPieces: Bool, at path: [UInt8]) -> (lower: [UInt8], upper: [UInt8]?) {
    let tag = ofPieces ? pieceTag : pageTag
    return (path + [0, tag], path + [0, tag + 1])
  }
}
