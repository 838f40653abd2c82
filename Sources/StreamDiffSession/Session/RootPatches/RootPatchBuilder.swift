import StreamDiffCore

/// Gathers the steps, new values and base references of a patch into frames, and writes each frame when it is full.
///
/// The caller's thread reads both contents. Spare cores compress each frame against its first guess, which depends on no other
/// frame. The search then takes the frames in order, so the bytes do not depend on the threads. Spare cores compress a frame
/// again for which the search has found a little more. Each digest covers the previous one, so they hash one frame at a time.
struct RootPatchBuilder {
  /// Takes a frame, and what it has made of its content. An error ends the encoding.
  typealias Write = (_ bytes: [UInt8], RootPatchProgress, _ isLast: Bool) throws -> Void

  /// Makes the builder encode small frames at regular distances only. The result is an estimate, and not a patch.
  struct Sampling {
    /// The new values between two samples, in bytes.
    let spacing: Int
    /// The size of a sample.
    let bytes: Int
    /// The new values of all frames so far, including those that were left out.
    fileprivate(set) var content = 0

    /// - Parameter search: its index may be too sparse for a small sample to meet.
    init(spacing: Int, search: BaseSearch?) {
      self.spacing = spacing
      bytes = max(64 << 10, min(search?.sampleBytes ?? 0, spacing / 8, RootPatchBuilder.dataBytes))
    }

    /// - Returns: whether the next frame, of this size, is a sample.
    fileprivate mutating func takes(_ bytes: Int) -> Bool {
      defer { content += bytes }
      return (content + spacing / 2) / spacing != (content + bytes + spacing / 2) / spacing
    }
  }

  /// The new values after which a frame ends, in bytes. With a value of the largest size it stays within the format.
  private static let dataBytes: Int = 2 << 20
  /// The same with `signatures`. Much of such a frame stays after compression, and several frames are in memory at once.
  private static let signedDataBytes: Int = 512 << 10
  /// The prefix after which a frame ends, unless it has so little data that reading the base would dominate.
  private static let prefixBytes = 6 << 20
  /// A smaller frame is compressed sooner than a thread takes it over.
  private static let leastSharedBytes: Int = 128 << 10

  var base: RootPatchContent
  /// `nil` unless the patch holds pieces.
  var repeats: RepeatedPieces?
  /// Set if the pieces of the base cannot be read. It then finds the references of each frame, in place of guess and search.
  var signatures: SignatureBase?
  /// Asked for each frame.
  var usesSpareCores: () -> Bool = { true }
  /// `false` if this program has cut the target's pieces, as a decoder will.
  var checksCuts: Bool = true
  /// Learns of the large parts of files for which the base has saved nothing, before their frame is written.
  var didSendWhole: (_ path: [UInt8], _ bytes: Int) -> Void = { _, _ in }
  /// Learns what each frame with data has cost, before it is written.
  var didPack: (CodecProbeResult) -> Void = { _ in }
  /// Rises with each frame.
  private(set) var frameNumber = 0
  private(set) var sampling: Sampling?
  private let target: RootPatchContent
  private let write: Write
  private var writer: RootPatchFrameWriter
  private var packer: FramePacker
  private var newFiles: DeflateFiles = DeflateFiles()
  /// `nil` for an estimate, and if the encoder may not search the base.
  private var members: MemberSearch?
  private var frame = Frame()
  private var isHolding: Bool = false
  private let work: OrderedWork<Pending> = OrderedWork()
  private let lastAttempts: OrderedWork<(frame: Pending, packed: FramePacker.Packed?)> = OrderedWork()
  /// Has at most one job, which returns the writer for the next frame.
  private let hashing: OrderedWork<Finished> = OrderedWork()

  /// A frame with its digest.
  private struct Finished: Sendable {
    let writer: RootPatchFrameWriter
    let bytes: [UInt8]
    let pending: Pending
    let readsBase: Bool
  }

  /// A frame whose data has been read.
  private struct Pending: Sendable {
    var input: FramePacker.Input
    let runs: [DeflateFiles.Run]
    let takenBytes: Int
    let isLast: Bool
  }

  private struct Frame: Sendable {
    var steps: [RootPatchPlan.Step] = []
    /// The keys of the new values, which are read when the frame ends.
    var valueKeys: [[UInt8]] = []
    /// For each `cut` step, the lengths of its pieces.
    var cuts: [[Int]] = []
    var pieces: [ContentLocator.Piece] = []
    var runs: [DeflateFiles.Run] = []
    var references: FrameReferences = FrameReferences()
    var dataBytes = 0
    /// The size of the held pieces that the frame takes.
    var takenBytes: Int = 0
    var keyBytes = 0

    /// States the lengths of pieces that the decoder would cut differently. Another client may have cut them.
    func stepsWithCheckedCuts(_ data: [UInt8]) -> [RootPatchPlan.Step] {
      var (rest, cuts) = (data[...], cuts[...])
      return steps.flatMap { step -> [RootPatchPlan.Step] in
        if case .put(_, let bytes, _) = step { rest.removeFirst(bytes) }
        guard case .cut(let bytes) = step else { return [step] }
        defer { rest.removeFirst(bytes) }
        let lengths = cuts.removeFirst()
        return FastCDC.lengths(of: rest.prefix(bytes)) == lengths ? [step] : lengths.map { .piece(bytes: $0) }
      }
    }
  }

  init(
    _ header: RootPatchHeader, base: RootPatchContent, target: RootPatchContent,
    level: @escaping @Sendable () -> Int32, effort: @escaping @Sendable () -> PatchEffort,
    search: BaseSearch?,
    sampling: Sampling? = nil, write: @escaping Write
  ) {
    self.sampling = sampling
    if search != nil, sampling == nil { members = MemberSearch(newBytes: header.putBytes) }
    packer = FramePacker(level: level, effort: effort, search: search)
    self.base = base
    self.target = target
    self.write = write
    writer = RootPatchFrameWriter(after: header)
  }

  /// How far before and after its estimated old position a new piece's base reaches, in dropped bytes.
  var margin: Int { sampling == nil ? 1 << 20 : 192 << 10 }

  /// Ends the frame if it is full. Call it before each step, and before the references that belong to that step.
  mutating func makeRoom() throws {
    let references = frame.references
    let isFull =
      frame.dataBytes >= sampling?.bytes ?? (signatures == nil ? Self.dataBytes : Self.signedDataBytes)
      || frame.keyBytes + references.keyBytes >= RootPatchLimits.keyBytes / 2
      || frame.steps.count + frame.valueKeys.count >= RootPatchLimits.steps - 2
      || references.pieceCount >= RootPatchLimits.steps / 2
      || references.bytes >= Self.prefixBytes && frame.dataBytes >= references.bytes / 16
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
    case .put, .keep, .cut, .piece, .again, .endFile, .hold, .take: break
    }
    frame.steps.append(step)
  }

  mutating func put(_ record: DigestRecord, replacing old: DigestRecord?) throws {
    try makeRoom()
    let replaces = old.map { frame.references.addReplacedValue(bytes: $0.valueBytes) } ?? false
    frame.steps.append(.put(key: record.key, bytes: record.valueBytes, replaces: replaces))
    addValue(of: record.key, bytes: record.valueBytes)
  }

  /// Appends a piece to the open file if an earlier file has brought it. Otherwise the caller must add it next.
  /// - Returns: whether it did.
  mutating func takeHeld(_ piece: FileList.Item) throws -> Bool {
    guard let use = repeats?.use(piece.digest, bytes: piece.length) else { return false }
    guard case .take(let number) = use else {
      let holds = use == .sendAndHold
      if exchange(&isHolding, with: holds) != holds { try add(.hold(holds)) }
      return false
    }
    if case .take(let last)? = frame.steps.last, last.upperBound == number {
      frame.steps[frame.steps.count - 1] = .take(pieces: last.lowerBound..<number + 1)
    } else {
      try add(.take(pieces: number..<number + 1))
    }
    if sampling == nil { frame.takenBytes += piece.length }
    return true
  }

  /// Adds a new piece to the open file. The caller has made room.
  /// - Parameter offset: its place in the file.
  mutating func addPiece(_ piece: FileList.Item, at offset: Int, of file: FileList) {
    let length = piece.length
    frame.pieces.append(
      ContentLocator.Piece(bytes: frame.dataBytes..<frame.dataBytes + length, offset: offset))
    if let last = frame.runs.last, last.isFollowed(at: offset, in: file) {
      frame.runs[frame.runs.count - 1].bytes = last.bytes.lowerBound..<frame.dataBytes + length
    } else {
      frame.runs.append(
        DeflateFiles.Run(file: file, offset: offset, bytes: frame.dataBytes..<frame.dataBytes + length))
    }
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
    if signatures == nil { try frame.references.add(pieces, of: file) }
  }

  mutating func endFrame(isLast: Bool) throws {
    let frame = exchange(&self.frame, with: Frame())
    frameNumber += 1
    if sampling?.takes(frame.dataBytes) != false { try begin(frame, isLast: isLast) }
    while let pending = try work.next(isDraining: isLast) {
      try search(for: pending)
      while let (done, packed) = try lastAttempts.next(isDraining: pending.isLast) {
        try complete(done, as: packed)
      }
    }
    try writeFinished(isDraining: isLast)
  }

  private func isShared(_ data: [UInt8]) -> Bool {
    sampling == nil && data.count >= Self.leastSharedBytes && usesSpareCores()
  }

  /// Reads the values and the first guess of a frame, and adds it to `work`.
  private mutating func begin(_ frame: Frame, isLast: Bool) throws {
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
    let streams = try newFiles.select(signatures == nil ? frame.runs : [], of: data, in: target)
    var guess = frame.references
    if members != nil, let query = MemberIndex.Query(data, runs: streams.runs, preceding: streams.preceding) {
      try members?.improve(&guess, for: query, reading: &base)
    }
    // While the search follows moved content, the first guess is rarely needed.
    let attempt =
      data.isEmpty || packer.isFollowing || signatures != nil
      ? nil
      : try packer.attempt(
        frame.steps, against: guess, hasStreams: !streams.runs.isEmpty, reading: &base)
    let weight = sampling.map { max(1, $0.spacing / $0.bytes) } ?? 1
    let level = packer.level
    work.add(isShared: isShared(data)) { [data, guess, checksCuts, signatures] in
      var deflate =
        streams.runs.isEmpty ? nil : DeflateData(data, runs: streams.runs, preceding: streams.preceding)
      var guessed = try attempt?.pack(data, &deflate, level: level())
      if let signatures, !data.isEmpty {
        guessed = try signatures.pack(data, pieces: frame.pieces.map(\.bytes), adding: guess, level: level())
      }
      let input = FramePacker.Input(
        data: data, steps: checksCuts ? frame.stepsWithCheckedCuts(data) : frame.steps, guess: guess,
        pieces: frame.pieces,
        progress: try RootPatchProgress(data: data, output: 0), weight: weight,
        deflate: deflate, guessed: guessed)
      return Pending(input: input, runs: frame.runs, takenBytes: frame.takenBytes, isLast: isLast)
    }
  }

  /// Searches the base if the first guess has missed content, and adds the frame to `lastAttempts`.
  private mutating func search(for pending: Pending) throws {
    guard signatures == nil else { return try complete(pending, as: pending.input.guessed) }
    var pending = pending
    let choice = pending.input.data.isEmpty ? nil : try packer.pack(&pending.input, reading: &base)
    let level = packer.level
    lastAttempts.add(isShared: choice?.isFinal == false && isShared(pending.input.data)) { [pending] in
      (pending, try choice?.finish(pending.input, level: level()))
    }
  }

  /// Adds a compressed frame to `hashing`.
  private mutating func complete(_ pending: Pending, as packed: FramePacker.Packed?) throws {
    var plan = RootPatchPlan()
    (plan.isLast, plan.steps) = (pending.isLast, pending.input.steps)
    plan.references = packed?.references.planned ?? []
    try writeFinished(isDraining: true)
    let level = packed?.level ?? packer.level()
    if let packed {
      didPack(
        CodecProbeResult(
          level: level, plainBytes: pending.input.data.count, payloadBytes: packed.bytes.count,
          time: packed.time))
    }
    hashing.add(isShared: !pending.isLast && isShared(pending.input.data)) { [writer, plan] in
      var writer = writer
      let bytes = try writer.frame(
        plan: plan.encoded, data: pending.input.data, packedData: packed?.bytes ?? [], level: level)
      return Finished(writer: writer, bytes: bytes, pending: pending, readsBase: !plan.references.isEmpty)
    }
    try writeFinished(isDraining: false)
  }

  private mutating func writeFinished(isDraining: Bool) throws {
    guard let finished = try hashing.next(isDraining: isDraining) else { return }
    writer = finished.writer
    let pending = finished.pending
    var progress = pending.input.progress
    progress.output = finished.bytes.count
    for run in pending.runs where run.bytes.count >= Self.leastSharedBytes {
      guard !finished.readsBase || progress.savesLittle(onPartOf: run.bytes.count) else { continue }
      didSendWhole(run.file.path, run.bytes.count)
    }
    progress.content += pending.takenBytes
    try write(finished.bytes, progress, pending.isLast)
  }

  private mutating func addValue(of key: [UInt8], bytes: Int) {
    frame.valueKeys.append(key)
    frame.dataBytes += bytes
    frame.keyBytes += key.count
  }
}
