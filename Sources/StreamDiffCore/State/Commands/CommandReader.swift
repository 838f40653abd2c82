/// Reads the fields of a command's payload in order.
struct CommandReader {
  var position = 0
  /// The second part of the payload, if it has one.
  var operations: [UInt8]?

  mutating func take(_ count: Int, of bytes: Span<UInt8>) throws(CommandError) -> Range<Int> {
    guard count <= bytes.count - position else {
      throw CommandError(.malformed, "ends early: \(count) bytes expected at \(position) of \(bytes.count)")
    }
    defer { position += count }
    return position..<position + count
  }

  mutating func integer<T: FixedWidthInteger & BitwiseCopyable>(
    _ bytes: Span<UInt8>
  ) throws(CommandError) -> T {
    let range = try take(MemoryLayout<T>.size, of: bytes)
    guard let value = unsafe T(littleEndian: bytes.bytes, at: range.lowerBound) else {
      preconditionFailure("no integer in \(range) of \(bytes.count) bytes")
    }
    return value
  }

  mutating func name(_ bytes: Span<UInt8>, orDeadlines: Bool = false) throws(CommandError) -> KeyspaceName {
    let count: UInt8 = try integer(bytes)
    let field = bytes.extracting(try take(Int(count), of: bytes))
    let text = unsafe field.withUnsafeBufferPointer { unsafe String(decoding: $0, as: UTF8.self) }
    guard count > 0, let name = KeyspaceName(text) ?? KeyspaceName(stored: text),
      !name.isHidden || (orDeadlines && name.deadlinesOwner != nil)
    else {
      throw CommandError(.malformed, "no keyspace can have the name \([UInt8](copying: field))")
    }
    return name
  }

  mutating func keyspaceKind(_ bytes: Span<UInt8>) throws(CommandError) -> KeyspaceKind {
    let number: UInt8 = try integer(bytes)
    guard let kind = KeyspaceKind(rawValue: number) else {
      throw CommandError(.unknown, "keyspace kind \(number)")
    }
    return kind
  }

  mutating func session(_ bytes: Span<UInt8>) throws(CommandError) -> SessionID {
    let range = try take(SessionID.byteCount, of: bytes)
    guard let session = SessionID(bytes: [UInt8](copying: bytes.extracting(range))) else {
      preconditionFailure("\(range.count) bytes are not a session ID")
    }
    return session
  }

  mutating func opening(_ bytes: Span<UInt8>) throws(CommandError) -> SessionOpening {
    let id = try session(bytes)
    let resumes: UInt8 = try integer(bytes)
    guard resumes <= 1 else { throw CommandError(.malformed, "resumes \(resumes)") }
    var opening = SessionOpening(id, resumes: resumes == 1)
    opening.time = try time(bytes)
    return opening
  }

  mutating func writerRequest(_ bytes: Span<UInt8>) throws(CommandError) -> WriterRequest {
    let name = try name(bytes)
    let count: UInt8 = try integer(bytes)
    let text = String(
      decoding: [UInt8](copying: bytes.extracting(try take(Int(count), of: bytes))), as: UTF8.self)
    let request = WriterRequest(name, writer: text)
    guard request.writer == text else { throw CommandError(.malformed, "a writer cannot have that name") }
    return request
  }

  mutating func time(_ bytes: Span<UInt8>) throws(CommandError) -> LogTime {
    LogTime(milliseconds: try integer(bytes))
  }

  mutating func batch(_ bytes: Span<UInt8>, version: UInt8) throws(CommandError) -> OperationBatch {
    var (batch, count) = try batchHead(bytes, version: version)
    let range = try take(bytes.count - position, of: bytes)
    precondition(
      operations == nil || range.isEmpty, "a payload was split \(range.count) bytes into its operations")
    let rest = if let operations { operations } else { [UInt8](copying: bytes.extracting(range)) }
    do throws(OperationError) {
      batch.operations = try EncodedOperations(rest)
    } catch {
      throw CommandError(.malformed, error.detail)
    }
    guard batch.operations.count == Int(count) else {
      throw CommandError(.malformed, "\(batch.operations.count) operations where \(count) are announced")
    }
    return batch
  }

  /// - Returns: a batch without its operations, and their number.
  mutating func batchHead(_ bytes: Span<UInt8>, version: UInt8) throws(CommandError)
    -> (OperationBatch, count: UInt32)
  {
    let name = try name(bytes, orDeadlines: true)
    let kind = try keyspaceKind(bytes)
    var session: SessionID?
    var (fence, time) = (LogIndex.zero, LogTime.zero)
    switch try integer(bytes) as UInt8 {
    case 0: break
    case 1 where version == 1: _ = try self.session(bytes)
    case 1:
      session = try self.session(bytes)
      (fence, time) = (LogIndex(try integer(bytes)), try self.time(bytes))
    case let other: throw CommandError(.malformed, "session flag \(other)")
    }
    let firstOrdinal = Ordinal(try integer(bytes))
    guard firstOrdinal > .zero, firstOrdinal <= .maximum else {
      throw CommandError(.malformed, "first ordinal \(firstOrdinal.rawValue)")
    }
    var batch = OperationBatch(
      keyspace: name, kind: kind, session: session, firstOrdinal: firstOrdinal, fence: fence,
      operations: .none)
    batch.time = time
    return (batch, try integer(bytes))
  }
}
