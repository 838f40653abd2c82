import StreamDiffCore

/// Finds the keys of the lines in the destination of `pull --values`. A keyspace does not record its key field, so the
/// field is inferred from its entries, and several may fit.
struct ValuesFormat: Equatable, Sendable {
  /// The start of the key that a line gets if its own is unknown. It then counts as an entry that the keyspace lacks.
  enum StandIn: String {
    case keyless = "(line without a key, "
    /// The possible key fields have different values.
    case ambiguous = "(line with an ambiguous key, "

    func key(of line: UnsafeRawBufferPointer) -> [UInt8] {
      Array("\(rawValue)\(SHA256.digest(Array(line)).description.prefix(32)))".utf8)
    }
  }

  /// How many entries give the first estimate of the key field.
  static let sampledEntries = 32

  let keyspace: KeyspaceName
  /// The fields that may be the key; none if the values do not contain their keys.
  var keyFields: [[UInt8]]

  /// Takes the fields that hold the key in the most entries, if these are more than half.
  init(of keyspace: KeyspaceName, sample: [(key: [UInt8], value: [UInt8])]) {
    self.keyspace = keyspace
    let votes = Dictionary(
      sample.flatMap { Self.fields(holding: $0.key, in: $0.value) }.map { ($0, 1) }, uniquingKeysWith: +)
    let most = votes.values.max() ?? 0
    keyFields = votes.filter { $0.value == most && 2 * most > sample.count }.keys.inKeyOrder()
  }

  /// Drops the fields that an entry disproves. An entry that fits none of them was written in another way.
  mutating func narrow(key: [UInt8], value: [UInt8]) {
    let fitting = Self.fields(holding: key, in: value)
    if keyFields.contains(where: fitting.contains) { keyFields = keyFields.filter(fitting.contains) }
  }

  /// Appends the key of a line and then the line itself.
  /// - Returns: the length of the key.
  func parse(_ line: UnsafeRawBufferPointer, into buffer: inout [UInt8]) throws(JSONProblem) -> Int {
    let start = buffer.count
    let isAmbiguous = self.isAmbiguous(line)
    if !isAmbiguous, let field = keyFields.first,
      let keyBytes = try? RecordLine.append(line, keyedBy: field, to: &buffer)
    {
      return keyBytes
    }
    guard line.count <= Limits.valueBytes else {
      throw JSONProblem(column: 1, reason: "a line of over \(Limits.valueBytes) bytes", isTooLarge: true)
    }
    let key = (isAmbiguous ? StandIn.ambiguous : .keyless).key(of: line)
    buffer.replaceSubrange(start..., with: key)
    buffer.append(contentsOf: line)
    return key.count
  }

  private func isAmbiguous(_ line: UnsafeRawBufferPointer) -> Bool {
    guard keyFields.count > 1, let candidates = RecordLine.candidates(in: line) else { return false }
    let keys = Dictionary(candidates.map { ($0.field, $0.key) }) { first, _ in first }
    return keyFields.contains { keys[$0] != keys[keyFields[0]] }
  }

  private static func fields(holding key: [UInt8], in value: [UInt8]) -> Set<[UInt8]> {
    let candidates = value.withUnsafeBytes { RecordLine.candidates(in: $0) } ?? []
    return Set(candidates.filter { $0.key == key }.map(\.field))
  }
}
