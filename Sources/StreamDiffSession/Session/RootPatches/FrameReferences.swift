import StreamDiffCore

/// The pieces of the base in the prefix of one frame, within the limits of the format.
struct FrameReferences {
  /// For each file, the lengths of the referenced pieces by their indices.
  private var files: [(key: [UInt8], pieces: [Int: Int])] = []
  private var slots: [[UInt8]: Int] = [:]
  private(set) var pieceCount: Int = 0
  private(set) var keyBytes: Int = 0
  /// The size of the prefix, and of the replaced values at its end.
  private(set) var bytes: Int = 0
  private var replacedBytes: Int = 0

  /// The same prefix with only its replaced values.
  var withoutPieces: FrameReferences {
    var references = FrameReferences()
    (references.bytes, references.replacedBytes) = (replacedBytes, replacedBytes)
    return references
  }

  /// The record key of the file with the most pieces.
  var mainFile: [UInt8]? { files.max { $0.pieces.count < $1.pieces.count }?.key }

  var planned: [RootPatchPlan.Reference] {
    files.filter { !$0.pieces.isEmpty }.map { .init(key: $0.key, pieces: Self.runs(of: $0.pieces.keys)) }
  }

  /// The ranges of the prefix that are contiguous parts of the selected files.
  func runs(ofFiles isSelected: (_ key: [UInt8]) throws -> Bool) rethrows -> [Range<Int>] {
    var selected: [Range<Int>] = []
    var end = 0
    for file in files where !file.pieces.isEmpty {
      let ranges = Self.runs(of: file.pieces.keys).map { run in
        let start = end
        end += run.reduce(0) { $0 + file.pieces[$1, default: 0] }
        return start..<end
      }
      if try isSelected(file.key) { selected += ranges }
    }
    return selected
  }

  /// - Returns: whether the prefix has space for a replaced value.
  mutating func addReplacedValue(bytes count: Int) -> Bool {
    guard bytes + count <= RootPatchLimits.prefixBytes else { return false }
    bytes += count
    replacedBytes += count
    return true
  }

  /// Adds pieces of a file, as far as they fit.
  mutating func add(_ pieces: some Collection<Int>, of file: FileList) throws {
    guard !pieces.isEmpty else { return }
    let slot = slot(for: file.recordKey)
    for index in pieces where files[slot].pieces[index] == nil {
      guard add(index, length: try file.pieces[index].length, to: slot) else { return }
    }
  }

  /// Adds the pieces of other references, as far as they fit.
  mutating func add(_ other: FrameReferences) {
    for file in other.files {
      let slot = slot(for: file.key)
      for (index, length) in file.pieces.sorted(by: { $0.key < $1.key })
      where files[slot].pieces[index] == nil {
        guard add(index, length: length, to: slot) else { return }
      }
    }
  }

  /// The size of the pieces that other references lack.
  func bytes(outside other: FrameReferences) -> Int {
    files.reduce(0) { sum, file in
      let known = other.slots[file.key].map { other.files[$0].pieces } ?? [:]
      return file.pieces.reduce(sum) { $0 + (known[$1.key] == nil ? $1.value : 0) }
    }
  }

  /// Drops the pieces that a frame does not read. The margins would otherwise double the receiver's reads. If the frame
  /// also replaces values, the whole prefix stays.
  mutating func dropPieces(unusedBy frame: inout DenseCodec.Frame) {
    guard replacedBytes == 0, frame.kind != .zstd else { return }
    let ordered = files.map { $0.pieces.sorted { $0.key < $1.key } }
    var isUsed = frame.dropUnusedParts(ofPrefix: ordered.flatMap { $0.map(\.value) })[...]
    for (slot, pieces) in ordered.enumerated() {
      for piece in pieces where !isUsed.removeFirst() {
        files[slot].pieces[piece.key] = nil
        (pieceCount, bytes) = (pieceCount - 1, bytes - piece.value)
      }
    }
  }

  private mutating func slot(for key: [UInt8]) -> Int {
    if let slot = slots[key] { return slot }
    slots[key] = files.count
    files.append((key, [:]))
    keyBytes += key.count
    return files.count - 1
  }

  private mutating func add(_ index: Int, length: Int, to slot: Int) -> Bool {
    guard pieceCount < RootPatchLimits.steps, bytes + length <= RootPatchLimits.prefixBytes else {
      return false
    }
    files[slot].pieces[index] = length
    (pieceCount, bytes) = (pieceCount + 1, bytes + length)
    return true
  }

  private static func runs(of indices: some Sequence<Int>) -> [Range<Int>] {
    var runs: [Range<Int>] = []
    for index in indices.sorted() {
      let start = runs.last?.upperBound == index ? runs.removeLast().lowerBound : index
      runs.append(start..<index + 1)
    }
    return runs
  }
}
