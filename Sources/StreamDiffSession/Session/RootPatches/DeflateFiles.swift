import StreamDiffCore

/// Finds out which files of one content have deflate streams, and remembers the recent answers. Calls block.
struct DeflateFiles {
  /// New pieces that are adjacent both in their file and in the data of a frame.
  struct Run: Sendable {
    let file: FileList
    /// The place of the first piece in the file.
    let offset: Int
    var bytes: Range<Int>

    func isFollowed(at next: Int, in other: FileList) -> Bool {
      offset + bytes.count == next && file.path == other.path
    }
  }

  private enum Kind {
    case plain
    /// A gzip or zip file.
    case compressed
    case archive(PlainArchive)
  }

  private static let rememberedFiles: Int = 4096

  private var known: [[UInt8]: Kind] = [:]
  /// The last run of the previous frame with its last bytes, if its file has streams.
  private var last: (run: Run, bytes: [UInt8])?
  /// The members with streams that the file of the last run is known to have after that run.
  private var members: (path: [UInt8], ranges: [Range<Int>], isWalked: Bool) = ([], [], false)

  /// Whether a file is a gzip or zip file, or an archive with one among its first members.
  mutating func hasStreams(_ file: FileList, in content: RootPatchContent) throws -> Bool {
    switch try kind(of: file, in: content) {
    case .plain: false
    case .compressed: true
    case .archive(let archive): try !Self.walk(archive, file, in: content).isEmpty
    }
  }

  /// Whether a file is a gzip or zip file, or any archive.
  mutating func mayHaveStreams(_ file: FileList, in content: RootPatchContent) throws -> Bool {
    if case .plain = try kind(of: file, in: content) { false } else { true }
  }

  /// Selects the parts of the next frame that have streams.
  /// - Returns: the arguments for `DeflateData`.
  mutating func select(_ runs: [Run], of data: [UInt8], in content: RootPatchContent) throws
    -> (runs: [Range<Int>], preceding: [UInt8])
  {
    let selected = try runs.flatMap { try streams(of: $0, data[$0.bytes], in: content) }
    let previous = exchange(
      &last, with: selected.last.map { ($0, Array(data[$0.bytes].suffix(DeflateFrame.maximumLeadBytes))) })
    guard let previous, let first = selected.first, previous.run.isFollowed(at: first.offset, in: first.file)
    else {
      return (selected.map(\.bytes), [])
    }
    return (selected.map(\.bytes), previous.bytes)
  }

  private mutating func streams(of run: Run, _ bytes: ArraySlice<UInt8>, in content: RootPatchContent) throws
    -> [Run]
  {
    let mayBeCompressed = DeflateContainer.mayBeCompressed(bytes)
    var fileKind = known[run.file.path]
    if run.offset == 0 {
      fileKind = try kind(of: run.file, head: bytes.prefix(FastCDC.maximum), in: content)
    } else if mayBeCompressed {
      fileKind = try kind(of: run.file, in: content)
    }
    if case .compressed? = fileKind { return [run] }
    if case .plain? = fileKind { return [] }
    if members.path != run.file.path { members = (run.file.path, [], false) }
    if case .archive(let archive)? = fileKind, mayBeCompressed, !members.isWalked {
      members.ranges += try Self.walk(archive, run.file, in: content)
      members.isWalked = true
    }
    members.ranges += PlainArchive.tarStreams(startingIn: bytes, at: run.offset)
    let parts = PlainArchive.takeParts(of: &members.ranges, in: run.offset..<run.offset + bytes.count)
    return parts.map { part in
      Run(
        file: run.file, offset: part.lowerBound,
        bytes: run.bytes.dropFirst(part.lowerBound - run.offset).prefix(part.count))
    }
  }

  /// Reads the first piece of a file, and in doubt its last ones.
  /// - Parameter head: the start of the file, if the caller has it.
  private mutating func kind(of file: FileList, head: ArraySlice<UInt8>? = nil, in content: RootPatchContent)
    throws -> Kind
  {
    if let known = known[file.path] { return known }
    let pieces = 0..<file.pieces.count
    let result = try unlessSourceChanged { () throws -> Kind in
      let head = try head ?? content.read(pieces.prefix(1), of: file).bytes[...]
      let isCompressed = try DeflateContainer.hasStreams(head: head) {
        pieces.count == 1 ? [] : try content.read(pieces.suffix(2), of: file).bytes
      }
      if isCompressed { return .compressed }
      return PlainArchive(head: head).map(Kind.archive) ?? .plain
    }
    if known.count == Self.rememberedFiles { known = [:] }
    known[file.path] = result ?? .plain
    return result ?? .plain
  }

  /// Finds the first members with streams. It reads only the pieces with their headers, and each of them once.
  private static func walk(_ archive: PlainArchive, _ file: FileList, in content: RootPatchContent) throws
    -> [Range<Int>]
  {
    var next = (piece: 0, offset: 0)
    // The bytes that end at `next.offset`.
    var held: ArraySlice<UInt8> = []
    func read(_ range: Range<Int>) throws -> ArraySlice<UInt8> {
      while next.piece < file.pieces.count, next.offset < range.upperBound {
        next.offset += try file.pieces[next.piece].length
        if next.offset > range.lowerBound {
          held += try content.read(next.piece..<next.piece + 1, of: file).bytes
        }
        next.piece += 1
      }
      held = held.suffix(max(0, next.offset - range.lowerBound))
      return held.prefix(range.count)
    }
    return try unlessSourceChanged { try archive.streams(read: read) } ?? []
  }
}
