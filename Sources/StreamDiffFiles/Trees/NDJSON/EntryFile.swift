import Glibc
import StreamDiffCore
import Synchronization

/// Reads and sorts an NDJSON file. Several threads take blocks of complete lines, and each parses, sorts and spills on
/// its own. Memory is bounded by `SortBounds.heldBytes` and a block for each thread, whatever the file's size.
struct EntryFile: Sendable {
  struct Content: Sendable {
    let entries: SortedEntries
    /// Tells whether the file still has these entries.
    let stamp: FileStamp
    /// The number of lines with an entry, including those that a later line of the same key replaces.
    let lines: Int
    /// Whether an incomplete last line was dropped.
    let isCut: Bool
  }

  let path: String
  var format = LineFormat.entries
  var exclusions = Exclusions.none
  var isDestination = false
  var dropsCutLine = false
  let meter: ScanMeter
  let bounds: SortBounds

  /// - Throws: a `FileError` that names the line and column of the first error; `.changed` when the file kept changing.
  func read() async throws -> Content { try await retryWhileChanging { try await readOnce() } }

  private func readOnce() async throws -> Content {
    let lines = try await FileThreads.run { () throws -> LineBlocks in
      let input: SpooledInput? = path == StandardStream.name ? try SpooledInput() : nil
      return LineBlocks(
        try input?.spill.file ?? Self.open(path), from: input, path: path, blockBytes: bounds.blockBytes)
    }
    let file: OpenFile = lines.file
    let before = FileStamp(try file.status(path: path))
    func checkUnchanged() throws {
      guard path != StandardStream.name else { return }
      guard before == FileStamp(try file.status(path: path)) else { throw changed }
    }
    meter.expect(before.size)
    let runs: [Run]
    do {
      runs = try await sortedRuns(lines)
    } catch var error as FileError where error.code == .malformed || error.code == .tooLarge {
      // The error may be that of a line which is still being written.
      try checkUnchanged()
      if let advice = await FileThreads.run({ advice(for: file) }) { error.detail += ". \(advice)" }
      throw error
    }
    try checkUnchanged()
    let entries = try await FileThreads.run { () throws(FileError) in
      try SortedEntries(merging: runs, in: bounds.directory)
    }
    return Content(
      entries: entries, stamp: before, lines: lines.parsed.load(ordering: .relaxed),
      isCut: lines.isCut.load(ordering: .relaxed))
  }

  private var changed: FileError {
    FileError(.changed, path: path, "changed while it was read; try again when nobody writes to it")
  }

  private func advice(for file: OpenFile) -> String? {
    let head = (try? file.bytes(at: 0, count: InputDiagnosis.headBytes)) ?? []
    let diagnosis = InputDiagnosis(head: head, hasKey: format != .entries)
    return isDestination ? diagnosis?.adviceForDestination : diagnosis?.adviceForSource
  }

  private func sortedRuns(_ lines: LineBlocks) async throws -> [Run] {
    var runs: [Run] = []
    try await withThrowingTaskGroup(of: [Run].self) { group in
      let sorters = min(FileThreads.count, RunSorter.maximumSorters)
      for _ in 0..<sorters {
        group.addTask {
          try await FileThreads.run { () throws(FileError) in
            try sort(lines, RunSorter(bounds, sharedBy: sorters))
          }
        }
      }
      for try await sorted in group { runs += sorted }
    }
    return runs
  }

  static func open(_ path: String) throws(FileError) -> OpenFile {
    guard let file = OpenFile.opening(path, O_RDONLY | O_NONBLOCK) else { throw .system("open", path: path) }
    guard try file.status(path: path).isFile else {
      throw FileError(.malformed, path: path, "neither a directory nor a regular file")
    }
    return file
  }

  private func sort(_ lines: LineBlocks, _ empty: RunSorter) throws(FileError) -> [Run] {
    var sorter = empty
    // After a failure, the other threads must not wait for further input.
    defer { lines.stop() }
    while let block = try lines.next() {
      try block.bytes.withUnsafeBufferPointer { bytes throws(FileError) in
        try parse(UnsafeRawBufferPointer(bytes), at: block.offset, lines, into: &sorter)
      }
      meter.advance(UInt64(block.bytes.count))
    }
    try sorter.spill()
    return sorter.runs
  }

  private func parse(
    _ block: UnsafeRawBufferPointer, at offset: UInt64, _ lines: LineBlocks, into sorter: inout RunSorter
  ) throws(FileError) {
    var start = 0
    var parsed = 0
    defer { lines.parsed.add(parsed, ordering: .relaxed) }
    while start < block.count {
      let unread = UnsafeRawBufferPointer(rebasing: block[start...])
      let found = memchr(unread.baseAddress!, 0x0a, unread.count)
      let length = found.map { unread.baseAddress!.distance(to: UnsafeRawPointer($0)) } ?? unread.count
      var line = UnsafeRawBufferPointer(rebasing: unread[..<length])
      defer { start += length + 1 }
      // A byte order mark, which some editors write, is not part of the text (RFC 8259 §8.1).
      if offset == 0, start == 0 { line = UnsafeRawBufferPointer(rebasing: line.withoutByteOrderMark) }
      // Skips lines of white space, as most tools do.
      if line.allSatisfy(JSONScanner.isSpace) { continue }
      if found == nil, dropsCutLine, RecordLine.isCutOff(line) {
        lines.isCut.store(true, ordering: .relaxed)
        continue
      }
      let lineOffset = offset + UInt64(start)
      do throws(EntryLine.Problem) {
        // From 1: an entry of an earlier sort has the sequence number 0.
        try sorter.add(sequence: lineOffset + 1) { arena throws(EntryLine.Problem) in
          let start = arena.count
          let entry = try format.parse(line, into: &arena)
          if !exclusions.isEmpty, exclusions.contains(arena[start..<start + entry.keyBytes]) { return nil }
          parsed += 1
          return (entry.keyBytes, entry.valueBytes)
        }
      } catch {
        let number = try lines.number(ofLineAt: lineOffset)
        throw FileError(
          error.isTooLarge ? .tooLarge : .malformed, path: lines.path,
          "line \(number), column \(error.column): \(error.reason)")
      }
      if sorter.isFull { try sorter.spill() }
    }
  }
}

/// Divides a file into blocks of complete lines, for several threads.
private final class LineBlocks: Sendable {
  let path: String
  /// What the parsing threads have found; see `EntryFile.Content`.
  let parsed = Atomic(0)
  let isCut = Atomic(false)
  let file: OpenFile
  private let blockBytes: Int
  private let isStopped: Atomic<Bool> = Atomic(false)
  private let state: Mutex<State>

  private struct State {
    /// Set if it fills the file.
    var input: SpooledInput?
    var offset: UInt64 = 0
    /// The beginning of a line whose end the last block did not have.
    var carried: [UInt8] = []
  }

  init(_ file: OpenFile, from input: SpooledInput?, path: String, blockBytes: Int) {
    (self.file, self.path, self.blockBytes) = (file, path, blockBytes)
    state = Mutex(State(input: input))
  }

  /// - Returns: complete lines and the offset of the first; nil at the end of the file.
  func next() throws(FileError) -> (bytes: [UInt8], offset: UInt64)? {
    try state.withLock { state throws(FileError) in
      let offset = state.offset - UInt64(state.carried.count)
      var bytes = exchange(&state.carried, with: [])
      let held = bytes.count
      while !isStopped.load(ordering: .relaxed) {
        let start = bytes.count
        do throws(FileError) {
          if try read(upTo: held + blockBytes, into: &bytes, &state) {
            stop()
            return bytes.isEmpty ? nil : (bytes, offset)
          }
          if let end = bytes[start...].lastIndex(of: 0x0a) {
            state.carried = Array(bytes[(end + 1)...])
            bytes.removeSubrange((end + 1)...)
            return (bytes, offset)
          }
          guard bytes.count < held + blockBytes else {
            let number = try self.number(ofLineAt: offset)
            throw FileError(.tooLarge, path: path, "line \(number) is longer than \(blockBytes) bytes")
          }
        } catch {
          // Another thread would continue within the line, and report errors of its fragments.
          stop()
          throw error
        }
      }
      return nil
    }
  }

  /// Extends `bytes` to `size`, or by less while standard input is slow.
  /// - Returns: whether the input has ended.
  private func read(upTo size: Int, into bytes: inout [UInt8], _ state: inout State) throws(FileError) -> Bool
  {
    let (start, offset) = (bytes.count, state.offset)
    try state.input?.copy(upTo: offset + UInt64(size - start))
    let wanted: Int = state.input.map { Int($0.count - offset) } ?? size - start
    bytes.append(contentsOf: repeatElement(0, count: wanted))
    let count = try bytes.withUnsafeMutableBufferPointer { room throws(FileError) in
      let unread = UnsafeMutableRawBufferPointer(room)[start...]
      return try file.read(into: UnsafeMutableRawBufferPointer(rebasing: unread), at: offset, path: path)
    }
    bytes.removeLast(wanted - count)
    state.offset += UInt64(count)
    return state.input?.hasEnded ?? (count < wanted)
  }

  /// Returns no more blocks.
  func stop() { isStopped.store(true, ordering: .relaxed) }

  /// Finds the number of a line, from 1, for an error message. Reads the file again up to `offset`.
  func number(ofLineAt offset: UInt64) throws(FileError) -> Int {
    let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 1 << 20, alignment: 16)
    defer { buffer.deallocate() }
    var (position, lines): (UInt64, Int) = (0, 1)
    while position < offset {
      let room = UnsafeMutableRawBufferPointer(rebasing: buffer.prefix(Int(clamping: offset - position)))
      let count = try file.read(into: room, at: position, path: path)
      guard count > 0 else { return lines }
      lines += room[..<count].count { $0 == 0x0a }
      position += UInt64(count)
    }
    return lines
  }
}

/// Parses one line of NDJSON: an object with `key` or `key_base64`, and `value` or `value_base64`. Both are strings, in
/// any order, and there are no other members. As strict as RFC 8259.
public struct EntryLine {
  public typealias Problem = JSONProblem

  /// The length of the key in the buffer. The value follows it.
  public private(set) var keyBytes = 0
  public private(set) var valueBytes = 0

  private var scanner: JSONScanner

  /// - Parameters:
  ///   - line: without its line feed; a carriage return at its end is white space.
  ///   - buffer: receives the decoded key, then the value; after an error, parts of them.
  public init(_ line: UnsafeRawBufferPointer, into buffer: inout [UInt8]) throws(Problem) {
    scanner = JSONScanner(line)
    let start = buffer.count
    var (key, value): (Range<Int>?, Range<Int>?)
    try scanner.expect(UInt8(ascii: "{"), "an object {\"key\":…,\"value\":…}")
    repeat {
      scanner.skipSpace()
      let column = scanner.offset
      let name = try memberName(&buffer)
      try scanner.expect(UInt8(ascii: ":"), "a colon")
      scanner.skipSpace()
      let isKey = name.isKey
      guard (isKey ? key : value) == nil else {
        throw Problem(column: column + 1, reason: "a second \(isKey ? "key" : "value")")
      }
      let limit = isKey ? Limits.keyBytes : Limits.valueBytes
      let range = try scanner.text(
        &buffer, isBase64: name.isBase64, limit: limit, what: isKey ? "key" : "value")
      if isKey { key = range } else { value = range }
      scanner.skipSpace()
    } while scanner.take(UInt8(ascii: ","))
    try scanner.expect(UInt8(ascii: "}"), "a comma or the end of the object")
    scanner.skipSpace()
    guard scanner.isAtEnd else { throw scanner.problem("something after the object") }
    guard let key else { throw Problem(column: 1, reason: "no key") }
    guard let value else { throw Problem(column: 1, reason: "no value") }
    guard !key.isEmpty else { throw Problem(column: 1, reason: "an empty key") }
    if key.lowerBound > value.lowerBound {
      // The line has the value first: the key moves before it.
      let bytes = Array(buffer[key])
      buffer.removeSubrange(key)
      buffer.insert(contentsOf: bytes, at: start)
    }
    (keyBytes, valueBytes) = (key.count, value.count)
  }

  private mutating func memberName(
    _ buffer: inout [UInt8]
  ) throws(Problem) -> (isKey: Bool, isBase64: Bool) {
    let (start, column) = (buffer.count, scanner.offset)
    _ = try scanner.text(&buffer, isBase64: false, limit: 64, what: "member name")
    defer { buffer.removeSubrange(start...) }
    let name = buffer[start...]
    for (text, member) in Self.members where name.elementsEqual(text) { return member }
    let advice =
      name.elementsEqual("deadline".utf8) || name.elementsEqual("deadline_ms".utf8)
      ? "; NDJSON carries no deadlines: copy them with `snapshot export` or `mirror`, or scan without --deadlines"
      : ""
    throw Problem(
      column: column + 1,
      reason: "the member \(printable(name)) is not one of key, key_base64, value, value_base64\(advice)")
  }

  private static let members: [([UInt8], (isKey: Bool, isBase64: Bool))] = [
    (Array("key".utf8), (true, false)), (Array("value".utf8), (false, false)),
    (Array("key_base64".utf8), (true, true)), (Array("value_base64".utf8), (false, true)),
  ]
}
