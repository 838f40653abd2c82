import StreamDiffCore

/// Gathers the steps, new values and base references of a patch into frames, and writes each frame when it is full.
struct RootPatchBuilder {
  /// Takes a frame, and what it has made of its content. An error ends the encoding.
  typealias Write = (_ bytes: [UInt8], RootPatchProgress) throws -> Void

  /// Makes the builder encode small frames at regular distances only. The result is an estimate, and not a patch.
  struct Sampling {
    /// The new values between two samples, in bytes.
    let spacing: Int
    /// The new values of all frames so far, including those that were left out.
    fileprivate(set) var content = 0

    init(spacing: Int) { self.spacing = spacing }

    /// - Returns: whether the next frame, of this size, is a sample.
    fileprivate mutating func takes(_ bytes: Int) -> Bool {
      defer { content += bytes }
      return (content + spacing / 2) / spacing != (content + bytes + spacing / 2) / spacing
    }
  }

  /// The prefix after which a frame ends, unless it has so little data that reading the base would dominate.
  private static let prefixBytes = 6 << 20

  var base: RootPatchContent
  /// Rises with each frame.
  private(set) var frameNumber = 0
  private(set) var needs: PatchAbilities = []
  private(set) var sampling: Sampling?
  private let abilities: PatchAbilities
  private let target: RootPatchContent
  private let level: Int32
  private let write: Write
  private var writer: RootPatchFrameWriter
  private var frame = Frame()

  private struct Frame {
    var steps: [RootPatchPlan.Step] = []
    /// The keys of the new values, which are read when the frame ends.
    var valueKeys: [[UInt8]] = []
    /// For each `cut` step, the lengths of its pieces.
    var cuts: [[Int]] = []
    /// For each file, the lengths of the referenced pieces by their indices.
    var references: [(key: [UInt8], pieces: [Int: Int])] = []
    var referenceIndices: [[UInt8]: Int] = [:]
    var referencedPieces = 0
    var dataBytes = 0
    var prefixBytes = 0
    var keyBytes = 0
  }

  init(
    _ header: RootPatchHeader, base: RootPatchContent, target: RootPatchContent, level: Int32,
    abilities: PatchAbilities, sampling: Sampling? = nil, write: @escaping Write
  ) {
    (self.abilities, self.sampling) = (abilities, sampling)
    (self.base, self.target, self.level, self.write) = (base, target, level, write)
    writer = RootPatchFrameWriter(after: header)
  }

  /// The new values after which a frame ends, in bytes. With a value of the largest size it stays within the format.
  private var dataBytes: Int { sampling == nil ? 2 << 20 : 64 << 10 }
  /// How far before and after its estimated old position a new piece's base reaches, in dropped bytes.
  var margin: Int { sampling == nil ? 1 << 20 : 192 << 10 }

  /// Ends the frame if it is full. Call it before each step, and before the references that belong to that step.
  mutating func makeRoom() throws {
    let isFull =
      frame.dataBytes >= dataBytes || frame.keyBytes >= RootPatchLimits.keyBytes / 2
      || frame.steps.count + frame.valueKeys.count >= RootPatchLimits.steps - 2
      || frame.referencedPieces >= RootPatchLimits.steps / 2
      || frame.prefixBytes >= Self.prefixBytes && frame.dataBytes >= frame.prefixBytes / 16
    if isFull { try endFrame(isLast: false) }
  }

  /// Adds a step that takes no data.
  mutating func add(_ step: RootPatchPlan.Step) throws {
    if case .keep(let next) = step, case .keep(let last)? = frame.steps.last,
      last.upperBound == next.lowerBound
    {
      frame.steps[frame.steps.count - 1] = .keep(pieces: last.lowerBound..<next.upperBound)
      return
    }
    try makeRoom()
    switch step {
    case .delete(let key), .deleteAll(let key), .source(let key): frame.keyBytes += key.count
    case .beginFile(let key, let head): frame.keyBytes += key.count + head.count
    case .put, .keep, .cut, .piece, .again, .endFile: break
    }
    frame.steps.append(step)
  }

  mutating func put(_ record: DigestRecord, replacing old: DigestRecord?) throws {
    try makeRoom()
    let replaces = old.map { reservePrefix($0.valueBytes) } ?? false
    frame.steps.append(.put(key: record.key, bytes: record.valueBytes, replaces: replaces))
    addValue(of: record.key, bytes: record.valueBytes)
  }

  /// Notes a list that the decoder will build or read.
  mutating func use(_ file: FileList) {
    if file.pieces.count > base.limits.short { needs.insert(.longLists) }
  }

  /// Adds a new piece to the open file. The caller has made room.
  mutating func addPiece(_ piece: FileList.Item, of file: FileList) {
    let length = piece.length
    if case .cut(let bytes)? = frame.steps.last {
      frame.steps[frame.steps.count - 1] = .cut(bytes: bytes + length)
      frame.cuts[frame.cuts.count - 1].append(length)
    } else {
      frame.steps.append(.cut(bytes: length))
      frame.cuts.append([length])
    }
    addValue(of: file.key(of: piece), bytes: length)
  }

  /// Adds pieces of the base to the frame's prefix, as far as they fit.
  mutating func refer(to pieces: some Collection<Int>, of file: FileList) throws {
    guard !pieces.isEmpty else { return }
    use(file)
    let key = file.recordKey
    let slot = frame.referenceIndices[key] ?? frame.references.count
    if slot == frame.references.count {
      frame.referenceIndices[key] = slot
      frame.references.append((key, [:]))
      frame.keyBytes += key.count
    }
    for index in pieces where frame.references[slot].pieces[index] == nil {
      let length = try file.pieces[index].length
      guard frame.referencedPieces < RootPatchLimits.steps, reservePrefix(length) else { return }
      frame.references[slot].pieces[index] = length
      frame.referencedPieces += 1
    }
  }

  mutating func endFrame(isLast: Bool) throws {
    defer {
      frame = Frame()
      frameNumber += 1
    }
    if sampling?.takes(frame.dataBytes) == false { return }
    var data: [UInt8] = []
    data.reserveCapacity(frame.dataBytes)
    for start in stride(from: 0, to: frame.valueKeys.count, by: RootPatchContent.keysPerRead) {
      try target.readValues(Array(frame.valueKeys[start...].prefix(RootPatchContent.keysPerRead))) {
        _, value in
        value.withUnsafeBytes { data += $0 }
      }
    }
    guard data.count == frame.dataBytes else {
      throw SyncLocalError(.sourceChanged, "values do not have the sizes that their records announce")
    }
    var plan = RootPatchPlan()
    plan.isLast = isLast
    plan.references = frame.references.map { .init(key: $0.key, pieces: Self.runs(of: $0.pieces.keys)) }
    plan.steps = stepsWithCheckedCuts(data)
    let prefix = data.isEmpty ? [] : try base.prefix(of: plan, expectedBytes: frame.prefixBytes)
    var packed = try RootPatchFrameWriter.pack(
      data, prefix: prefix, level: level, allowsDense: abilities.contains(.denseFrames))
    if var dense = packed, dense.isDense {
      needs.insert(.denseFrames)
      plan.references = references(usedBy: &dense, prefixBytes: prefix.count) ?? plan.references
      packed = dense
    }
    let bytes = try writer.frame(
      plan: plan.encoded, data: data, packedData: packed?.bytes ?? [], level: level)
    try write(bytes, RootPatchProgress(data: data, output: bytes.count))
  }

  /// Drops the pieces that a dense frame does not read. The margins would otherwise double the receiver's reads.
  /// - Returns: `nil` if the frame also replaces values, which all stay in the prefix.
  private func references(usedBy dense: inout DenseCodec.Frame, prefixBytes: Int)
    -> [RootPatchPlan.Reference]?
  {
    let files = frame.references.map { (key: $0.key, pieces: $0.pieces.sorted { $0.key < $1.key }) }
    let lengths = files.flatMap { $0.pieces.map(\.value) }
    guard lengths.reduce(0, +) == prefixBytes else { return nil }
    var isUsed = dense.dropUnusedParts(ofPrefix: lengths)[...]
    return files.map { file in
      let used = file.pieces.filter { _ in isUsed.removeFirst() }
      return RootPatchPlan.Reference(key: file.key, pieces: Self.runs(of: used.map(\.key)))
    }
  }

  private mutating func addValue(of key: [UInt8], bytes: Int) {
    frame.valueKeys.append(key)
    frame.dataBytes += bytes
    frame.keyBytes += key.count
  }

  private mutating func reservePrefix(_ bytes: Int) -> Bool {
    guard frame.prefixBytes + bytes <= RootPatchLimits.prefixBytes else { return false }
    frame.prefixBytes += bytes
    return true
  }

  /// States the lengths of pieces that the decoder would cut differently. Another client may have cut them.
  private func stepsWithCheckedCuts(_ data: [UInt8]) -> [RootPatchPlan.Step] {
    var (rest, cuts) = (data[...], frame.cuts[...])
    return frame.steps.flatMap { step -> [RootPatchPlan.Step] in
      if case .put(_, let bytes, _) = step { rest.removeFirst(bytes) }
      guard case .cut(let bytes) = step else { return [step] }
      defer { rest.removeFirst(bytes) }
      let lengths = cuts.removeFirst()
      return FastCDC.lengths(of: rest.prefix(bytes)) == lengths ? [step] : lengths.map { .piece(bytes: $0) }
    }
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
