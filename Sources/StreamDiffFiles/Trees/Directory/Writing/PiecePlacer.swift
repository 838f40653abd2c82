import CLinux
import StreamDiffCore
import Synchronization

/// Writes the new pieces of a patch to their offsets in `PlacedFiles`, on spare cores, while the patch is decoded. Calls block.
final class PiecePlacer: Sendable {
  /// The size of a job. `OrderedWork` limits their number, and so the memory and the open files.
  private static let batchBytes: Int = 1 << 20
  private static let batchFiles: Int = 16
  /// A layer stores a smaller piece with its key.
  private static let leastBytes: Int = 257

  private struct Target: Sendable {
    let path: [UInt8]
    let file: OpenFile
    let temporary: UInt64
  }

  /// Pieces of one file, in file order.
  private struct Part: Sendable {
    let target: Target
    var pieces: [(bytes: [UInt8], digest: Digest, index: Int, offset: UInt64)] = []
  }

  private struct State {
    var isActive: Bool = false
    var current: Target?
    var batch: [Part] = []
    var batchBytes: Int = 0
    /// The latest stretch without a gap that has been written and not yet passed to the disk.
    var unflushed: (temporary: UInt64, range: Range<UInt64>)?
  }

  private let sink: DirectorySink
  private let work: OrderedWork<[(target: Target, content: PlacedContent)]> = OrderedWork()
  private let state: Mutex<State> = Mutex(State())

  init(into sink: DirectorySink) { self.sink = sink }

  /// Whether it takes the pieces of the patch.
  var isActive: Bool { state.withLock { $0.isActive } }

  /// - Parameter putBytes: from the patch's header.
  /// - Returns: false if the disk may lack the space. The patch then goes to a layer, which can be on another disk.
  func begin(putBytes: Int) -> Bool {
    let fits = putBytes <= sink.spool.freeBytes
    state.withLock { $0.isActive = fits }
    return fits
  }

  /// - Returns: false if the layer must keep the value. Pieces of zeros stay there, because they become holes.
  func place(_ change: RootPatchChange) throws -> Bool {
    guard let (index, offset) = change.place, case .bytes(let bytes)? = change.put?.value,
      bytes.count >= Self.leastBytes, !bytes.withUnsafeBytes({ $0.isZero })
    else { return false }
    return try state.withLock { state in
      guard state.isActive else { return false }
      let target = try target(for: DirectoryKey.path(of: change.key), &state)
      if state.batch.last?.target.temporary != target.temporary { state.batch.append(Part(target: target)) }
      let digest = Digest(copying: change.key.span.extracting(last: Digest.byteCount).bytes)
      state.batch[state.batch.count - 1].pieces.append((bytes, digest, index, offset))
      state.batchBytes += bytes.count
      if state.batchBytes >= Self.batchBytes || state.batch.count >= Self.batchFiles {
        try submit(&state, isLast: false)
      }
      return true
    }
  }

  /// Returns when all pieces are written.
  func finish() throws {
    try state.withLock { state in
      state.current = nil
      try submit(&state, isLast: true)
    }
  }

  private func target(for name: ArraySlice<UInt8>, _ state: inout State) throws -> Target {
    if let current = state.current, current.path[...] == name { return current }
    let path = Array(name)
    try DirectoryKey.check(path)
    let target = try sink.withPlacedFiles { files in
      let (file, temporary) = try files.create(path)
      return Target(path: path, file: file, temporary: temporary)
    }
    state.current = target
    return target
  }

  private func submit(_ state: inout State, isLast: Bool) throws {
    let batch = exchange(&state.batch, with: [])
    state.batchBytes = 0
    work.add(isShared: !isLast) { [sink] in
      try batch.map { ($0.target, try Self.write($0, to: sink.display($0.target.path))) }
    }
    while let written = try work.next(isDraining: isLast) {
      try sink.withPlacedFiles { files in
        for (target, content) in written { files.add(content, to: target.path, temporary: target.temporary) }
      }
      for (target, content) in written { Self.writeBehind(content, of: target, &state) }
    }
  }

  private static func write(_ part: Part, to path: String) throws -> PlacedContent {
    var content = PlacedContent()
    var (run, start) = ([UInt8](), UInt64(0))
    run.reserveCapacity(part.pieces.reduce(0) { $0 + $1.bytes.count })
    func flush() throws {
      guard !run.isEmpty else { return }
      try run.withUnsafeBytes { try part.target.file.write(gathering: [$0], at: start, path: path) }
      run.removeAll(keepingCapacity: true)
    }
    for (bytes, digest, index, offset) in part.pieces {
      if offset != start + UInt64(run.count) {
        try flush()
        start = offset
      }
      run += bytes
      content.add(bytes, digest: digest, index: index, offset: offset)
    }
    try flush()
    return content
  }

  /// Lets the disk begin to write the stretches that are complete. A gap is filled later, from the old file.
  private static func writeBehind(_ content: PlacedContent, of target: Target, _ state: inout State) {
    let step = FileAssembly.writeBehindBytes
    var range = state.unflushed.flatMap { $0.temporary == target.temporary ? $0.range : nil } ?? 0..<0
    for (_, piece) in content.pieces {
      let start = piece.offset == range.upperBound ? range.lowerBound : piece.offset
      range = start..<piece.offset + UInt64(piece.length)
    }
    let (start, end) = ((range.lowerBound + step - 1) / step * step, range.upperBound / step * step)
    if start < end {
      streamdiff_write_behind(target.file.descriptor, Int(start), Int(end - start))
      range = end..<range.upperBound
    }
    state.unflushed = (target.temporary, range)
  }
}
