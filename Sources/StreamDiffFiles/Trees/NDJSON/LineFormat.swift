import StreamDiffCore

/// How the lines of a file correspond to entries.
enum LineFormat: Equatable, Sendable {
  /// `{"key":…,"value":…}`
  case entries
  /// Each line is a value, and this field of it is the key.
  case records(field: [UInt8])
  /// The destination of `pull --values`.
  case values(ValuesFormat)

  /// Appends the key and the value of a line to `buffer`.
  func parse(_ line: UnsafeRawBufferPointer, into buffer: inout [UInt8]) throws(JSONProblem) -> (
    keyBytes: Int, valueBytes: Int
  ) {
    let record = Self.withoutCarriageReturn(line)
    switch self {
    case .entries:
      let entry = try EntryLine(line, into: &buffer)
      return (entry.keyBytes, entry.valueBytes)
    case .records(let field):
      return (try RecordLine.append(record, keyedBy: field, to: &buffer), record.count)
    case .values(let format):
      return (try format.parse(record, into: &buffer), record.count)
    }
  }

  static func withoutCarriageReturn(_ line: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
    line.last == 0x0d ? UnsafeRawBufferPointer(rebasing: line.dropLast()) : line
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
