/// What the sender of a patch asks its receiver before it encodes. Each question gets one answer.
///
///     question, packed: is-last (0 or 1) | bytes of padding | padding | for each path: path | 0, or 1 and a fingerprint u64
///     answer, packed:   one byte for each path: 1 if the receiver has that content there, or nothing there if none is named
///
/// A question of nothing but padding measures the link.
package struct PatchQuestion: Hashable, Sendable {
  package struct File: Hashable, Sendable {
    package let path: [UInt8]
    /// `PatchFootprint.Entry.before`.
    package let fingerprint: UInt64?
  }

  private static let maximumFiles: Int = 4096
  private static let maximumPathBytes: Int = 256 << 10

  package private(set) var files: [File] = []
  package private(set) var isLast: Bool = true
  private var padding: [UInt8] = []

  /// - Parameter padding: bytes that do not compress.
  package init(padding: [UInt8] = []) { self.padding = padding }

  /// Splits a list into at least one question.
  package static func about(_ entries: [PatchFootprint.Entry]) -> [PatchQuestion] {
    var (questions, pathBytes) = ([PatchQuestion()], 0)
    for entry in entries {
      if questions[questions.count - 1].files.count == maximumFiles || pathBytes >= maximumPathBytes {
        questions[questions.count - 1].isLast = false
        questions.append(PatchQuestion())
        pathBytes = 0
      }
      questions[questions.count - 1].files.append(File(path: entry.path, fingerprint: entry.before))
      pathBytes += entry.path.count
    }
    return questions
  }

  package var encoded: [UInt8] {
    var writer = PackedWriter()
    writer.append(isLast ? 1 : 0)
    writer.append(padding.count)
    writer.bytes += padding
    var previous: [UInt8] = []
    for file in files {
      writer.append(key: file.path + [0], after: &previous)
      writer.append(file.fingerprint == nil ? 0 : 1)
      if let fingerprint = file.fingerprint { writer.bytes.append(littleEndian: fingerprint) }
    }
    return writer.compressed
  }

  package init(decoding message: [UInt8]) throws(SyncProtocolError) {
    var reader = try PackedReader(compressed: message)
    isLast = try reader.number("last flag of a question", atMost: 1) == 1
    padding = Array(try reader.take(reader.number("padding of a question")))
    var (previous, pathBytes) = ([UInt8](), 0)
    while !reader.isAtEnd {
      guard files.count < Self.maximumFiles, pathBytes < Self.maximumPathBytes else {
        throw SyncProtocolError(.limit, "a question names too many files")
      }
      let path = Array(try reader.key(after: &previous).dropLast())
      let isPresent = try reader.number("presence of a file", atMost: 1) == 1
      files.append(File(path: path, fingerprint: isPresent ? try reader.integer(bytes: 8) : nil))
      pathBytes += path.count
    }
  }

  /// - Parameter fingerprint: that of the receiver's own content at a path; `nil` if it has none.
  package func answer(_ fingerprint: ([UInt8]) throws -> UInt64?) rethrows -> [UInt8] {
    try mark(where: { try fingerprint($0.path) == $0.fingerprint })
  }

  /// The answer of a receiver that has these files.
  package func mark(where isHeld: (File) throws -> Bool) rethrows -> [UInt8] {
    PackedWriter(bytes: try files.map { try isHeld($0) ? 1 : 0 }).compressed
  }

  /// - Returns: for each file, whether the receiver has it.
  package func read(answer message: [UInt8]) throws(SyncProtocolError) -> [Bool] {
    let marks = try PackedReader(compressed: message).rest
    guard marks.count == files.count else {
      throw .violation("\(marks.count) answers to a question about \(files.count) files")
    }
    return marks.map { $0 == 1 }
  }
}
