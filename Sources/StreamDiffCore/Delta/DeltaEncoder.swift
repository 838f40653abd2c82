/// Encodes the batches of a `DeltaPlanner` as groups, in their order. Made for one round.
package struct DeltaEncoder: Sendable {
  package struct Output: Sendable {
    package fileprivate(set) var groups: [DeltaGroup] = []
    /// Bytes of values that the receiver takes from its own content.
    package fileprivate(set) var reusedBytes = 0
    /// For each value that was searched in a base, how much of it was found.
    fileprivate(set) var matches: [DeltaYield.Match] = []
  }

  private var index = BlockIndex()
  /// The number of the base whose blocks are in `index`.
  private var base = 0

  package init() {}

  /// - Parameters:
  ///   - values: those of `batch.keysToRead`.
  ///   - signatures: the response to `batch.request`, if there was one.
  ///   - groupBytes: the size at which a group ends. A receiver can use a group only when all of it has arrived.
  package mutating func encode(
    _ batch: DeltaBatch, values: [[UInt8]], signatures: [UInt8]?, groupBytes: Int
  ) throws(SyncProtocolError) -> Output {
    var hashes: [[UInt64]] = []
    if let signatures { hashes = try batch.request.hashes(in: signatures) }
    var values = values[...]
    var output = Output()
    var operations: [DeltaOperation] = []
    for step in batch.steps {
      var operation = step.operation
      if step.needsValue { operation.value = values.removeFirst() }
      operation.instructions = operation.value.isEmpty ? [] : [.literal(operation.value.indices)]
      switch step.method {
      case .whole: break
      case .copy(let shortKey, let bytes):
        operation.instructions = [.storedValue(shortKey)]
        output.reusedBytes += bytes
      case .list(let file): Self.deriveItems(of: &operation, file)
      case .match(let number, let part):
        if exchange(&base, with: number) != number { index.beginBase() }
        if let part { index.add(hashes[part], hashBytes: batch.request.parts[part].hashBytes) }
        guard !index.isEmpty else { break }
        let (instructions, reused) = index.match(operation.value, salt: batch.request.salt)
        operation.instructions = instructions
        output.reusedBytes += reused
        output.matches.append(
          DeltaYield.Match(base: number, bytes: operation.value.count, reusedBytes: reused))
      }
      operations.append(operation)
    }
    output.groups = Self.groups(of: operations, bytes: groupBytes)
    return output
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

  private static func groups(of operations: [DeltaOperation], bytes limit: Int) -> [DeltaGroup] {
    var groups: [DeltaGroup] = []
    var rest = operations[...]
    while !rest.isEmpty {
      var bytes = 0
      let taken = rest.prefix { operation in
        defer { bytes += operation.cost }
        return bytes < limit
      }
      groups += fitting(taken)
      rest = rest.dropFirst(taken.count)
    }
    return groups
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
