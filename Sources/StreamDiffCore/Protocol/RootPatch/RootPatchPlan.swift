/// The instructions of one frame of a patch. A file is named by the key of its record.
package struct RootPatchPlan: Hashable, Sendable {
  package enum Step: Hashable, Sendable {
    /// Writes the next bytes of the frame's data. If `replaces`, the old value is part of the frame's prefix.
    case put(key: [UInt8], bytes: Int, replaces: Bool)
    case delete(key: [UInt8])
    case deleteAll(prefix: [UInt8])
    /// Starts the new list of a file's pieces. `head` is the part of its record before the list.
    case beginFile(key: [UInt8], head: [UInt8])
    /// Selects the file of the base from which `keep` takes pieces, in place of the file's own old version.
    case source(key: [UInt8])
    case keep(pieces: Range<Int>)
    /// Cuts the next bytes of the frame's data into pieces.
    case cut(bytes: Int)
    /// Takes the next bytes of the frame's data as one piece.
    case piece(bytes: Int)
    /// Repeats a piece of the new list.
    case again(piece: Int)
    case endFile
    /// Whether the pieces of the following `cut` and `piece` steps are added to the patch's `HeldPieces`.
    case hold(Bool)
    /// Appends held pieces.
    case take(pieces: Range<Int>)
  }

  /// Pieces of one file of the base that are part of the frame's prefix.
  package struct Reference: Hashable, Sendable {
    package var key: [UInt8]
    /// Ascending.
    package var pieces: [Range<Int>]

    package init(key: [UInt8], pieces: [Range<Int>]) { (self.key, self.pieces) = (key, pieces) }
  }

  private enum Code: Int {
    case put, replace, delete, deleteAll, beginFile, source, keep, cut, piece, again, endFile, hold, take
  }

  package var isLast = false
  package var references: [Reference] = []
  package var steps: [Step] = []

  package init() {}

  package var encoded: [UInt8] {
    var writer = PackedWriter()
    writer.append(isLast ? 1 : 0)
    writer.append(references.count)
    var previous: [UInt8] = []
    for reference in references {
      writer.append(key: reference.key, after: &previous)
      writer.append(reference.pieces.count)
      var end = 0
      for run in reference.pieces {
        writer.append(run.lowerBound - end)
        writer.append(run.count)
        end = run.upperBound
      }
    }
    var context = Context()
    for step in steps { context.append(step, to: &writer) }
    return writer.bytes
  }

  package init(decoding bytes: [UInt8]) throws(RootPatchError) {
    var reader = PackedReader(bytes)
    do { try read(&reader) } catch { throw RootPatchError("a plan is invalid (\(error.detail))") }
  }

  private mutating func read(_ reader: inout PackedReader) throws(SyncProtocolError) {
    isLast = try reader.number("end flag", atMost: 1) == 1
    var context = Context()
    var previous: [UInt8] = []
    var runsLeft = RootPatchLimits.steps
    for _ in 0..<(try reader.number("number of base files", atMost: RootPatchLimits.steps)) {
      var reference = Reference(key: try reader.key(after: &previous), pieces: [])
      try context.count(reference.key)
      for _ in 0..<(try reader.number("number of runs", atMost: runsLeft)) {
        let end = reference.pieces.last?.upperBound ?? 0
        reference.pieces.append(try Self.run(from: end + reader.number("gap between runs"), &reader))
      }
      runsLeft -= reference.pieces.count
      references.append(reference)
    }
    while !reader.isAtEnd {
      guard steps.count < RootPatchLimits.steps else { throw .violation("too many steps") }
      steps.append(try context.readStep(&reader))
    }
  }

  private static func run(from first: Int, _ reader: inout PackedReader) throws(SyncProtocolError) -> Range<
    Int
  > {
    guard first >= 0 else { throw .violation("a run starts before the first piece") }
    return first..<first + (try reader.number("length of a run", atMost: RootPatchLimits.filePieces - first))
  }

  /// The earlier values to which a step's numbers and keys are relative.
  private struct Context {
    private var key: [UInt8] = []
    private var source: [UInt8] = []
    /// The end of the last `keep` since `beginFile` or `source`.
    private var kept = 0
    private var keyBytes = 0

    mutating func append(_ step: Step, to writer: inout PackedWriter) {
      func begin(_ code: Code) { writer.append(code.rawValue) }
      switch step {
      case .put(let next, let bytes, let replaces):
        begin(replaces ? .replace : .put)
        writer.append(key: next, after: &key)
        writer.append(bytes)
      case .delete(let next):
        begin(.delete)
        writer.append(key: next, after: &key)
      case .deleteAll(let prefix):
        begin(.deleteAll)
        writer.append(key: prefix, after: &key)
      case .beginFile(let next, let head):
        begin(.beginFile)
        writer.append(key: next, after: &key)
        writer.append(head.count)
        writer.bytes += head
        kept = 0
      case .source(let next):
        begin(.source)
        writer.append(key: next, after: &source)
        kept = 0
      case .keep(let pieces):
        begin(.keep)
        writer.append(signed: pieces.lowerBound - kept)
        writer.append(pieces.count)
        kept = pieces.upperBound
      case .cut(let bytes):
        begin(.cut)
        writer.append(bytes)
      case .piece(let bytes):
        begin(.piece)
        writer.append(bytes)
      case .again(let piece):
        begin(.again)
        writer.append(piece)
      case .endFile: begin(.endFile)
      case .hold(let isOn):
        begin(.hold)
        writer.append(isOn ? 1 : 0)
      case .take(let pieces):
        begin(.take)
        writer.append(pieces.lowerBound)
        writer.append(pieces.count)
      }
    }

    mutating func readStep(_ reader: inout PackedReader) throws(SyncProtocolError) -> Step {
      guard let code = Code(rawValue: try reader.number("step")) else { throw .violation("an unknown step") }
      switch code {
      case .put, .replace:
        return .put(
          key: try nextKey(&reader), bytes: try reader.number("size of a value", atMost: Limits.valueBytes),
          replaces: code == .replace)
      case .delete: return .delete(key: try nextKey(&reader))
      case .deleteAll: return .deleteAll(prefix: try nextKey(&reader))
      case .beginFile:
        kept = 0
        let key = try nextKey(&reader)
        let length = try reader.number("size of a record's head", atMost: Limits.valueBytes)
        return .beginFile(key: key, head: Array(try reader.take(length)))
      case .source:
        kept = 0
        try count(reader.key(after: &source))
        return .source(key: source)
      case .keep:
        let pieces = try RootPatchPlan.run(from: kept + reader.signedNumber("start of a run"), &reader)
        kept = pieces.upperBound
        return .keep(pieces: pieces)
      case .cut:
        return .cut(bytes: try reader.number("size of new pieces", atMost: RootPatchLimits.dataBytes))
      case .piece: return .piece(bytes: try reader.number("size of a piece", atMost: FastCDC.maximum))
      case .again: return .again(piece: try reader.number("repeated piece"))
      case .endFile: return .endFile
      case .hold: return .hold(try reader.number("flag of a hold step", atMost: 1) == 1)
      case .take: return .take(pieces: try RootPatchPlan.run(from: reader.number("held piece"), &reader))
      }
    }

    mutating func count(_ key: [UInt8]) throws(SyncProtocolError) {
      keyBytes += key.count
      guard keyBytes <= RootPatchLimits.keyBytes else { throw .violation("its keys are too long") }
    }

    private mutating func nextKey(_ reader: inout PackedReader) throws(SyncProtocolError) -> [UInt8] {
      try count(reader.key(after: &key))
      return key
    }
  }
}
