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

  private static let rememberedFiles: Int = 4096

  private var known: [[UInt8]: Bool] = [:]
  /// The last run of the previous frame with its last bytes, if its file has streams.
  private var last: (run: Run, bytes: [UInt8])?

  /// Reads the first piece of a file, and in doubt its last ones.
  /// - Parameter head: the start of the file, if the caller has it.
  mutating func hasStreams(_ file: FileList, head: ArraySlice<UInt8>? = nil, in content: RootPatchContent)
    throws -> Bool
  {
    if let known = known[file.path] { return known }
    let pieces = 0..<file.pieces.count
    let result = try unlessSourceChanged {
      try DeflateContainer.hasStreams(head: head ?? content.read(pieces.prefix(1), of: file).bytes[...]) {
        pieces.count == 1 ? [] : try content.read(pieces.suffix(2), of: file).bytes
      }
    }
    if known.count == Self.rememberedFiles { known = [:] }
    known[file.path] = result == true
    return result == true
  }

  /// Selects the runs of the next frame that have streams.
  /// - Returns: the arguments for `DeflateFrame.Content`.
  mutating func select(_ runs: [Run], of data: [UInt8], in content: RootPatchContent) throws
    -> (runs: [Range<Int>], preceding: [UInt8])
  {
    let selected = try runs.filter { run in
      let bytes = data[run.bytes]
      if run.offset == 0 { return try hasStreams(run.file, head: bytes.prefix(FastCDC.maximum), in: content) }
      return try known[run.file.path]
        ?? (DeflateContainer.mayBeCompressed(bytes) && hasStreams(run.file, in: content))
    }
    let previous = exchange(
      &last, with: selected.last.map { ($0, Array(data[$0.bytes].suffix(DeflateFrame.maximumLeadBytes))) })
    guard let previous, let first = selected.first, previous.run.isFollowed(at: first.offset, in: first.file)
    else {
      return (selected.map(\.bytes), [])
    }
    return (selected.map(\.bytes), previous.bytes)
  }
}
