/// Serializes operations as one `DeltaGroup`.
struct GroupWriter: ~Copyable {
  private var program = PackedWriter()
  private var literals: [UInt8] = []
  /// The bytes of the blocks that the program names; `nil` unless the group is packed.
  private var blocks: [UInt8]?
  private var digest = GroupDigest()
  /// The position of each piece in the group, by its digest.
  private var pieces: [ArraySlice<UInt8>: Int] = [:]
  // Keys and numbers are written relative to the previous one of their kind.
  private var lastKey: [UInt8] = []
  private var lastStoredKey: [UInt8] = []
  private var nextBlock = 0
  private var nextFineBlock = 0
  private var nextItem = 0
  private var nextHeld: Int = 0

  static func group(of operations: [DeltaOperation]) -> DeltaGroup {
    var writer = GroupWriter(operations, packs: false)
    return DeltaGroup(count: operations.count, body: writer.head() + writer.literals)
  }

  static func packedGroup(of operations: [DeltaOperation], level: Int32, history: inout LiteralHistory)
    throws(CodecError) -> DeltaGroup
  {
    var writer = GroupWriter(operations, packs: true)
    let frame = try history.pack(writer.literals, beside: writer.blocks ?? [], level: level)
    return DeltaGroup(count: operations.count, body: writer.head() + frame)
  }

  private init(_ operations: [DeltaOperation], packs: Bool) {
    blocks = packs ? [] : nil
    for (index, operation) in operations.enumerated()
    where operation.action == .putContent && ContentID(key: operation.key)?.isPiece == true {
      pieces[operation.key.suffix(Digest.byteCount)] = index
    }
    for operation in operations { append(operation) }
  }

  /// The body up to the literals.
  private mutating func head() -> [UInt8] {
    var head = digest.finish().bytes
    if blocks != nil { head.append(0) }
    Varint.append(program.bytes.count, to: &head)
    return head + program.bytes
  }

  private mutating func append(_ operation: DeltaOperation) {
    let expects: DeltaGroup.Expects =
      switch operation.expectation {
      case .any: .anything
      case .absent: .absence
      case .digest(let expected): expected == .withheld ? .compared : .digest
      }
    program.append(expects.rawValue << 2 | operation.action.rawValue)
    let isContent = operation.action == .putContent
    program.append(key: Array(operation.key.dropLast(isContent ? Digest.byteCount : 0)), after: &lastKey)
    if expects == .digest, case .digest(let expected) = operation.expectation {
      expected.append(to: &program.bytes)
    }
    guard isContent || operation.action == .put else { return }
    let literalsBefore = literals.count
    for instruction in operation.instructions { append(instruction, of: operation.value) }
    if operation.isHeld { append(.held) }
    append(.end)
    digest.add(operation.key[...])
    if !isContent, blocks != nil || literals.count - literalsBefore < operation.value.count {
      digest.add(operation.value[...])
    }
  }

  private mutating func append(_ instruction: DeltaInstruction, of value: [UInt8]) {
    switch instruction {
    case .literal(let range):
      append(.literal, range.count)
      literals += value[range]
    case .blocks(let run, let bytes, let isFine):
      append(isFine ? .fineBlocks : .blocks, run.count)
      let previous =
        isFine ? exchange(&nextFineBlock, with: run.upperBound) : exchange(&nextBlock, with: run.upperBound)
      program.append(signed: run.lowerBound - previous)
      blocks? += value[bytes]
    case .storedValue(let shortKey):
      append(.storedValue)
      program.append(key: shortKey, after: &lastStoredKey)
    case .heldValue(let number):
      append(.held, 1)
      program.append(signed: number - exchange(&nextHeld, with: number + 1))
    case .item(let range, let shortKey):
      if let index = pieces[value[range].prefix(Digest.byteCount)] {
        append(.groupItem)
        program.append(signed: index - nextItem)
        nextItem = index + 1
      } else if let shortKey {
        append(.storedItem)
        program.append(key: shortKey, after: &lastStoredKey)
      } else {
        append(.literal(range), of: value)
      }
    }
  }

  private mutating func append(_ opcode: DeltaGroup.Opcode, _ count: Int = 0) {
    program.append(count << 3 | opcode.rawValue)
  }
}
