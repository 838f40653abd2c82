/// A batch of operations, with the way in which each will be encoded and the signatures that this needs.
package struct DeltaBatch: Sendable {
  enum Method: Sendable {
    case whole
    /// The receiver has the same value under another path.
    case copy(shortKey: [UInt8], bytes: Int)
    /// The receiver holds the value under this number. The sender still reads it, which a scan that feeds the session needs.
    case take(Int)
    /// The value may list the pieces of this file.
    case list(FileSources)
    /// The value is searched in the numbered base, after the signatures of `part` are added to that.
    case match(base: Int, part: Int?)
  }

  struct Step: Sendable {
    var operation: DeltaOperation
    var method = Method.whole

    var needsValue: Bool {
      if case .copy = method { return false }
      return operation.action == .put || operation.action == .putContent
    }
  }

  var steps: [Step] = []
  /// To be sent unless it has no parts.
  package var request: SignatureRequest

  package var keysToRead: [[UInt8]] { steps.filter(\.needsValue).map(\.operation.key) }

  /// Whether the receiver derives nothing, so that the operations can travel without a group.
  package var isOrdinary: Bool {
    steps.allSatisfy { step in
      guard case .whole = step.method, step.operation.expectation != .digest(.withheld) else { return false }
      return step.operation.action == .put || step.operation.action == .delete
    }
  }
}

/// Decides for each operation of a round what the receiver can contribute to it. It reads no values, so it can run
/// many batches ahead of the `DeltaEncoder` while signatures are on their way.
package struct DeltaPlanner: Sendable {
  /// The progress through the base of the current file.
  private struct FileBase {
    let number: Int
    let pieces: Int
    let newPieces: Int
    let hashBytes: Int
    let isCoarse: Bool
    var source: SignatureRequest.Source
    /// The selectors of a long base that the receiver still lacks, and whether the current batch has a part of them.
    var unsent: ArraySlice<UInt32> = []
    var isSelecting = false
    var plannedPieces = 0
    /// Pieces of the base that were requested or passed over.
    var position = 0
    /// Pieces that were passed over since the last request.
    var skipped = 0
    /// Whether the current batch requests signatures of this base, once that is decided, and in which part.
    var isRequesting: Bool?
    var part: Int?

    mutating func skip(to aligned: Int) {
      skipped += max(0, aligned - position)
      position = max(aligned, position)
    }

    /// The next selectors, in a part that requests no signatures.
    mutating func select(_ count: Int) -> SignatureRequest.Part {
      let selectors = Array(unsent.prefix(count))
      unsent = unsent.count > count ? unsent.dropFirst(count) : []
      var part = SignatureRequest.Part(source: .moreSelectors(selectors), count: 0, hashBytes: hashBytes)
      if case .file(let path, _) = exchange(&source, with: .sameFile) {
        part.source = .file(path: path, selectors: selectors)
      }
      return part
    }
  }

  /// Smaller pieces and plain values have too few blocks to pay for a request.
  private static let minimumPieceBytes = 384
  private static let minimumValueBytes = 1024
  /// A base may be this many times as large as the new content. Signatures of a larger one cost more than they save.
  private static let maximumBaseRatio = 8
  /// Smaller bases have too few coarse blocks for a run to be found.
  private static let minimumCoarseBytes = 3 * FastCDC.average
  /// Pieces by which signatures run ahead of the new file, before and after the first match.
  private static let lead = (untried: 256, matching: 1024)

  /// The changes of a directory; `nil` in a plain keyspace. A file must be complete here before its first batch.
  package var files: ChangedFiles?
  /// `nil` unless the receiver of a directory holds pieces.
  package var repeats: RepeatedPieces?
  /// Whether large bases are signed in two steps, with coarse blocks first.
  package var refines = false
  /// A base with more pieces is long.
  package var selectedPieces = DeltaLimits.selectedPieces
  private let salt: UInt64
  private let overwrites: Bool
  private let fixedHashBytes: Int?
  private var results = DeltaYield()
  private var path: [UInt8] = []
  private var sources: FileSources?
  private var base: FileBase?
  /// The pieces of the current file that were taken from held ones before it needed its base.
  private var leadingHeldPieces: Int = 0
  private var bases = 0
  private var baseBytes = 0

  /// - Parameters:
  ///   - overwrites: the operations expect nothing of the entries that they replace.
  ///   - hashBytes: a fixed size of block hashes; by default it grows with the round.
  package init(files: ChangedFiles?, salt: UInt64, overwrites: Bool = false, hashBytes: Int? = nil) {
    self.files = files
    self.salt = salt
    self.overwrites = overwrites
    fixedHashBytes = hashBytes
  }

  /// How many batches may wait for their signatures.
  package var pipelineDepth: Int { results.pipelineDepth }

  /// Requests the signatures of more batches before the first match, which saves round trips.
  package mutating func expectMatches() { results.expectMatches() }

  /// Learns from an encoded batch.
  /// - Parameter leastShare: the share of a batch that must match, for signatures to save time on this link.
  package mutating func record(_ output: DeltaEncoder.Output, leastShare: Double = 0) {
    results.record(output.matches, leastShare: leastShare)
  }

  /// - Parameter operations: in sending order, with each file's pieces in file order.
  package mutating func plan(_ operations: [PlannedOperation], effort: DeltaEffort) -> DeltaBatch {
    var batch = DeltaBatch(request: SignatureRequest(salt: salt))
    base?.isRequesting = nil
    base?.part = nil
    base?.isSelecting = false
    for planned in operations {
      var step = DeltaBatch.Step(
        operation: DeltaOperation(
          action: .put, key: planned.key, expectation: overwrites ? .any : planned.expectation))
      switch planned.change {
      case .delete:
        let isShort =
          files != nil && planned.expectation == .digest(.withheld) && ContentID.isShort(planned.key)
        step.operation.action = isShort ? .deleteShortKey : .delete
      case .put(let bytes) where files != nil && effort > .off:
        planFileEntry(&step, bytes: bytes, effort, &batch.request)
      case .put(let bytes) where effort > .renames && planned.expectation != .absent:
        step.method = matchValue(of: planned.key, bytes: bytes, effort, &batch.request)
      case .put: break
      }
      batch.steps.append(step)
    }
    return batch
  }

  private mutating func matchValue(
    of key: [UInt8], bytes: Int, _ effort: DeltaEffort, _ request: inout SignatureRequest
  ) -> DeltaBatch.Method {
    bases += 1
    if effort < .full, results.pause.skips(bytes, base: bases) { return .whole }
    guard bytes >= Self.minimumValueBytes, effort == .full || results.shouldRequest(base: bases) else {
      return .whole
    }
    request.parts.append(
      SignatureRequest.Part(
        source: .value(key: key), count: Self.maximumBaseRatio * bytes, hashBytes: hashBytes(forBase: bytes),
        isCoarse: refines && bytes >= Self.minimumCoarseBytes))
    return .match(base: bases, part: request.parts.count - 1)
  }

  private mutating func planFileEntry(
    _ step: inout DeltaBatch.Step, bytes: Int, _ effort: DeltaEffort, _ request: inout SignatureRequest
  ) {
    let key = step.operation.key
    if ContentID.path(of: key) != path[...] {
      path = Array(ContentID.path(of: key))
      sources = files?.sources(of: path)
      base = nil
      leadingHeldPieces = 0
    }
    guard !ContentID.isShort(key) else { return }
    let id = ContentID(key: key)
    let shortKey = id.flatMap { sources?.shortKey(of: $0) }
    if shortKey == nil, takesHeldPiece(&step, bytes: bytes) { return }
    guard let sources else { return }
    if let shortKey {
      step.method = .copy(shortKey: shortKey, bytes: bytes)
    } else if id?.isPiece == true {
      let isPaused = effort == .whileMatching && results.pause.skips(bytes, base: base?.number ?? bases + 1)
      let effort = isPaused ? .renames : effort
      step.method = matchPiece(of: sources, bytes: bytes, effort, &request)
      guard effort > .renames else { return }
    } else {
      guard effort > .renames || !sources.others.isEmpty else { return }
      step.method = .list(sources)
    }
    if id != nil { step.operation.action = .putContent }
  }

  /// Marks a piece that the receiver is to hold, or holds already.
  /// - Returns: whether it holds it already.
  private mutating func takesHeldPiece(_ step: inout DeltaBatch.Step, bytes: Int) -> Bool {
    guard let use = repeats?.use(key: step.operation.key, bytes: bytes), use != .send else { return false }
    step.operation.action = .putContent
    step.operation.isHeld = use == .sendAndHold
    guard case .take(let number) = use else { return false }
    step.method = .take(number)
    if base == nil { leadingHeldPieces += 1 } else { base?.plannedPieces += 1 }
    return true
  }

  /// Advances through the base in step with the new file, and requests the signatures that come into reach.
  private mutating func matchPiece(
    of sources: FileSources, bytes: Int, _ effort: DeltaEffort, _ request: inout SignatureRequest
  ) -> DeltaBatch.Method {
    var base = self.base ?? makeBase(sources)
    defer { self.base = base }
    base.plannedPieces += 1
    // A file that has grown has most likely grown at its end.
    let aligned = min(base.pieces, base.plannedPieces * max(base.pieces, base.newPieces) / base.newPieces)
    if effort > .renames, !base.unsent.isEmpty, !exchange(&base.isSelecting, with: true) {
      // A quarter leaves space in the message for the selectors of the next file.
      request.parts.append(base.select(selectedPieces / 4))
    }
    guard effort > .renames, !base.isSelecting else {
      base.skip(to: aligned)
      return .whole
    }
    guard bytes >= Self.minimumPieceBytes || base.position > 0 else { return .whole }
    let lead =
      results.lastMatchedBase == base.number || effort == .full ? Self.lead.matching : Self.lead.untried
    let count = min(base.pieces, aligned + lead) - base.position
    guard count > 0 else { return .match(base: base.number, part: nil) }
    base.position += count
    if base.isRequesting == nil {
      base.isRequesting = effort == .full || results.shouldRequest(base: base.number)
    }
    if base.isRequesting == false {
      base.skipped += count
    } else if let part = base.part {
      request.parts[part].count += count
    } else {
      base.part = request.parts.count
      request.parts.append(
        SignatureRequest.Part(
          source: exchange(&base.source, with: .sameFile), skip: exchange(&base.skipped, with: 0),
          count: count, hashBytes: base.hashBytes, isCoarse: base.isCoarse))
      return .match(base: base.number, part: base.part)
    }
    return .match(base: base.number, part: nil)
  }

  /// Each end of a run has one chance of a false match. Three bytes risk a retry in about one of a thousand rounds of
  /// 64 MiB; later bases get more.
  private mutating func hashBytes(forBase bytes: Int) -> Int {
    baseBytes += bytes
    return fixedHashBytes ?? (baseBytes <= 64 << 20 ? 3 : 4)
  }

  private mutating func makeBase(_ sources: FileSources) -> FileBase {
    let selectors = sources.baseSelectors
    let newPieces = max(1, sources.newPieces)
    let isUsable = selectors.count <= min(DeltaLimits.filePieces, Self.maximumBaseRatio * (newPieces + 1))
    let pieces = isUsable ? selectors.count : 0
    let isLong = pieces > selectedPieces
    bases += 1
    return FileBase(
      number: bases, pieces: pieces, newPieces: newPieces,
      hashBytes: hashBytes(forBase: pieces * FastCDC.average),
      isCoarse: refines && pieces * FastCDC.average >= Self.minimumCoarseBytes,
      source: .file(path: sources.base.path, selectors: isLong ? [] : selectors),
      unsent: isLong ? selectors[...] : [], plannedPieces: leadingHeldPieces)
  }
}
