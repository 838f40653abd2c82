/// Encodes the batches of a `DeltaPlanner` as groups, in their order. Made for one round.
package struct DeltaEncoder: Sendable {
  package struct Output: Sendable {
    package fileprivate(set) var groups: [DeltaGroup] = []
    /// Bytes of values that the receiver takes from its own content.
    package fileprivate(set) var reusedBytes = 0
    /// For each value that was searched in a base, how much of it was found.
    fileprivate(set) var matches: [DeltaYield.Match] = []
  }

  /// A batch whose values were searched in their bases.
  package struct Matched: Sendable {
    /// For the fine blocks of the regions that did not match. To be sent unless it has no parts.
    package fileprivate(set) var request: SignatureRequest
    fileprivate var operations: [DeltaOperation] = []
    /// For each part of `request`, the operations that it serves.
    fileprivate var refined: [[Int]] = []
    /// The operations that were searched, with the numbers of their bases.
    fileprivate var searched: [(operation: Int, base: Int)] = []
    fileprivate var copiedBytes = 0
  }

  /// Fewer literals do not pay for a frame's header.
  private static let minimumPackedBytes = 256

  private var index = BlockIndex()
  /// The number of the base whose blocks are in `index`.
  private var base = 0
  private var refiner = BlockRefiner(firstBlock: 0)
  private var fineIndex = BlockIndex()
  private var history = LiteralHistory()

  package init() {}

  /// The first step. It may run ahead of `encode` by several batches.
  /// - Parameters:
  ///   - values: those of `batch.keysToRead`.
  ///   - signatures: the response to `batch.request`, if there was one.
  package mutating func match(_ batch: DeltaBatch, values: [[UInt8]], signatures: [UInt8]?)
    throws(SyncProtocolError) -> Matched
  {
    var hashes: [[UInt64]] = []
    if let signatures { hashes = try batch.request.hashes(in: signatures) }
    var values = values[...]
    var matched = Matched(request: SignatureRequest(salt: batch.request.salt))
    for step in batch.steps {
      var operation = step.operation
      if step.needsValue { operation.value = values.removeFirst() }
      operation.instructions = operation.value.isEmpty ? [] : [.literal(operation.value.indices)]
      switch step.method {
      case .whole: break
      case .copy(let shortKey, let bytes):
        operation.instructions = [.storedValue(shortKey)]
        matched.copiedBytes += bytes
      case .take(let number):
        operation.instructions = [.heldValue(number)]
        matched.copiedBytes += exchange(&operation.value, with: []).count
      case .list(let file): Self.deriveItems(of: &operation, file)
      case .match(let number, let part):
        if number != base { beginBase(number, &matched) }
        if let part { index.add(hashes[part], of: batch.request.parts[part]) }
        guard !index.isEmpty else { break }
        operation.instructions = index.match(
          operation.value, in: operation.value.indices, salt: batch.request.salt)
        matched.searched.append((matched.operations.count, number))
      }
      matched.operations.append(operation)
    }
    requestFineBlocks(&matched)
    return matched
  }

  /// The second step.
  /// - Parameters:
  ///   - signatures: the response to `matched.request`, if there was one.
  ///   - groupBytes: the size at which a group ends. A receiver can use a group only when all of it has arrived.
  ///   - packingLevel: the zstd level for the literals of groups that reuse blocks; `nil` leaves them to the session's codec.
  package mutating func encode(
    _ matched: Matched, signatures: [UInt8]?, groupBytes: Int, packingLevel: Int32?,
    packingEffort: PatchEffort = .thorough
  )
    throws -> Output
  {
    var operations = matched.operations
    let request = matched.request
    var fineHashes: [[UInt64]] = []
    if let signatures { fineHashes = try request.hashes(in: signatures) }
    for (part, hashes) in fineHashes.enumerated() {
      fineIndex.beginBase()
      fineIndex.add(hashes, of: request.parts[part])
      for number in matched.refined[part] {
        let value = operations[number].value
        operations[number].instructions = operations[number].instructions.flatMap {
          if case .literal(let range) = $0 {
            fineIndex.match(value, in: range, salt: request.salt)
          } else {
            [$0]
          }
        }
      }
    }
    var output = Output()
    output.matches = matched.searched.map { number, base in
      DeltaYield.Match(
        base: base, bytes: operations[number].value.count, reusedBytes: operations[number].matchedBytes)
    }
    output.reusedBytes = output.matches.reduce(matched.copiedBytes) { $0 + $1.reusedBytes }
    history.effort = packingEffort
    output.groups = try groups(of: operations, bytes: groupBytes, packingLevel)
    return output
  }

  private mutating func beginBase(_ number: Int, _ matched: inout Matched) {
    requestFineBlocks(&matched)
    base = number
    index.beginBase()
    refiner = BlockRefiner(firstBlock: index.blocks.lowerBound)
  }

  /// Ends the batch's search in the current base.
  private mutating func requestFineBlocks(_ matched: inout Matched) {
    guard index.size == .coarse else { return }
    let numbers = matched.searched.reversed().prefix { [base] in $0.base == base }.map(\.operation).reversed()
    let runs = refiner.runs(for: numbers.flatMap { matched.operations[$0].instructions }, among: index.blocks)
    guard !runs.isEmpty else { return }
    matched.request.parts.append(
      SignatureRequest.Part(source: .blocks(runs), count: 0, hashBytes: index.hashBytes))
    matched.refined.append(Array(numbers))
  }

  /// Replaces the digests in a file's record or page by references to the entries that they name.
  private static func deriveItems(of operation: inout DeltaOperation, _ file: FileSources) {
    let value = operation.value
    let head = value.count % ContentID.itemBytes
    var tag = ContentID.pieceTag
    if operation.action == .put {
      // The record of a file begins with format 1, kind 1 and no flags. It lists pages if its depth is 1.
      guard head == 18, value.starts(with: [1, 1, 0]) else { return }
      if value[5] == 1 { tag = ContentID.pageTag }
    }
    operation.instructions = head > 0 ? [.literal(0..<head)] : []
    for start in stride(from: head, to: value.count, by: ContentID.itemBytes) {
      let shortKey = file.shortKey(of: ContentID(tag: tag, digest: value[start...]))
      operation.instructions.append(.item(start..<start + ContentID.itemBytes, shortKey: shortKey))
    }
  }

  private mutating func groups(of operations: [DeltaOperation], bytes limit: Int, _ packingLevel: Int32?)
    throws(CodecError) -> [DeltaGroup]
  {
    var groups: [DeltaGroup] = []
    var rest = operations[...]
    while !rest.isEmpty {
      var bytes = 0
      let taken = rest.prefix { operation in
        defer { bytes += operation.cost }
        return bytes < limit
      }
      groups += try packed(taken, level: packingLevel).map { [$0] } ?? Self.fitting(taken)
      rest = rest.dropFirst(taken.count)
    }
    return groups
  }

  /// - Returns: `nil` if packing gains nothing, or the group would be too large.
  private mutating func packed(_ operations: ArraySlice<DeltaOperation>, level: Int32?) throws(CodecError)
    -> DeltaGroup?
  {
    guard let level, operations.contains(where: { $0.matchedBytes > 0 }),
      operations.reduce(0, { $0 + $1.value.count - $1.matchedBytes }) >= Self.minimumPackedBytes
    else { return nil }
    var next = history
    let group = try GroupWriter.packedGroup(of: Array(operations), level: level, history: &next)
    guard group.body.count <= DeltaLimits.groupBytes else { return nil }
    history = next
    return group
  }

  /// Writes one group, unless references to very long paths make it too large.
  private static func fitting(_ operations: ArraySlice<DeltaOperation>) -> [DeltaGroup] {
    let group = GroupWriter.group(of: Array(operations))
    guard group.body.count > DeltaLimits.groupBytes else { return [group] }
    return operations.map { operation in
      var operation = operation
      if !operation.value.isEmpty { operation.instructions = [.literal(operation.value.indices)] }
      return GroupWriter.group(of: [operation])
    }
  }
}
