import StreamDiffCore

/// How the lines of a file correspond to entries.
enum LineFormat: Equatable, Sendable {
  /// `{"key":…,"value":…}`
  case entries
  /// Each line is a value, and this field of it is the key.
  case records(field: [UInt8])
  /// The destination of `pull --values`. It is read like `records`, but a line without a key counts as an entry that the
  /// keyspace lacks. `field` is `nil` if the keyspace's values do not contain their keys.
  case values(field: [UInt8]?)

  /// Appends the key and the value of a line to `buffer`.
  func parse(_ line: UnsafeRawBufferPointer, into buffer: inout [UInt8]) throws(JSONProblem) -> (
    keyBytes: Int, valueBytes: Int
  ) {
    let record = line.last == 0x0d ? UnsafeRawBufferPointer(rebasing: line.dropLast()) : line
    switch self {
    case .entries:
      let entry = try EntryLine(line, into: &buffer)
      return (entry.keyBytes, entry.valueBytes)
    case .records(let field):
      return (try RecordLine.append(record, keyedBy: field, to: &buffer), record.count)
    case .values(let field):
      let start = buffer.count
      if let field, let keyBytes = try? RecordLine.append(record, keyedBy: field, to: &buffer) {
        return (keyBytes, record.count)
      }
      guard record.count <= Limits.valueBytes else {
        throw JSONProblem(column: 1, reason: "a line of over \(Limits.valueBytes) bytes", isTooLarge: true)
      }
      let key = "(line without a key, \(SHA256.digest(Array(record)).description.prefix(32)))".utf8
      buffer.replaceSubrange(start..., with: key)
      buffer.append(contentsOf: record)
      return (key.count, record.count)
    }
  }

  /// - Throws: `.malformed` if a value cannot be written as one line.
  func check(_ entries: SortedEntries) throws(FileError) {
    guard self != .entries else { return }
    try entries.visitAll { entry throws(FileError) in
      guard entry.value?.contains(0x0a) == true else { return }
      throw FileError(
        .malformed,
        "the value of \(printable(entry.key)) has a line break, so nothing was written: pull without --values"
      )
    }
  }

  /// Appends an entry as a line; nothing for a deletion.
  func append(_ entry: RunEntry, to buffer: inout [UInt8]) {
    guard let value = entry.value else { return }
    if self == .entries {
      JSONText.appendEntry(key: entry.key, value: value, to: &buffer)
    } else {
      buffer.append(contentsOf: value)
    }
    buffer.append(0x0a)
  }
}
