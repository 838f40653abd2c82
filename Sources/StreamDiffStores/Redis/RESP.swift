import CHiredis
package import NIOCore

/// A reply in version 2 of the Redis protocol.
package enum RedisReply: Hashable, Sendable {
  case null
  case integer(Int)
  /// A bulk string or a status.
  case string([UInt8])
  case array([RedisReply])
  case error(String)

  var integer: Int? { if case .integer(let value) = self { value } else { nil } }
  var bytes: [UInt8]? { if case .string(let bytes) = self { bytes } else { nil } }
  var text: String { String(decoding: bytes ?? [], as: UTF8.self) }
  var elements: [RedisReply] { if case .array(let elements) = self { elements } else { [] } }

  /// The first word of an error, such as MOVED.
  var errorCode: Substring? { if case .error(let text) = self { text.prefix { $0 != " " } } else { nil } }

  /// An array of alternating names and values.
  var pairs: [(name: RedisReply, value: RedisReply)] {
    let elements = elements
    return stride(from: 1, to: elements.count, by: 2).map { (elements[$0 - 1], elements[$0]) }
  }

  /// The value of a `name:value` line of INFO.
  func info(_ name: String) -> String? {
    text.split(whereSeparator: \.isNewline).first { $0.hasPrefix("\(name):") }.map {
      String($0.dropFirst(name.count + 1))
    }
  }
}

struct RedisCommand: Sendable {
  private let words: [String]
  private let arguments: [[UInt8]]

  /// - Parameter arguments: follow the words. The first one decides the node of a cluster.
  init(_ words: String..., arguments: [[UInt8]] = []) {
    self.words = words
    self.arguments = arguments
  }

  var name: String { words[0] }
  var key: [UInt8] { arguments.first ?? [] }

  func encode(into buffer: inout ByteBuffer) {
    buffer.writeString("*\(words.count + arguments.count)\r\n")
    for word in words { buffer.writeString("$\(word.utf8.count)\r\n\(word)\r\n") }
    for argument in arguments {
      buffer.writeString("$\(argument.count)\r\n")
      buffer.writeBytes(argument)
      buffer.writeStaticString("\r\n")
    }
  }
}

/// Builds replies as hiredis does, but refuses deeply nested arrays. Converting and freeing a reply both recurse, and hiredis
/// 1.2 sets no limit of its own.
private enum BoundedReplies {
  static let maximumDepth: Int = 7

  private static let standard: redisReplyObjectFunctions = {
    let reader: UnsafeMutablePointer<redisReader> = redisReaderCreate()
    defer { redisReaderFree(reader) }
    return reader.pointee.fn.pointee
  }()

  /// Any thread may use it, because nothing writes to the table after its initialization. It is never freed.
  nonisolated(unsafe) static let functions: UnsafeMutablePointer<redisReplyObjectFunctions> = {
    let functions = UnsafeMutablePointer<redisReplyObjectFunctions>.allocate(capacity: 1)
    functions.initialize(to: standard)
    functions.pointee.createArray = { task, count in
      let levels = sequence(first: task!) { UnsafePointer($0.pointee.parent) }
      guard Array(levels).count <= BoundedReplies.maximumDepth else { return nil }
      return BoundedReplies.standard.createArray(task, count)
    }
    return functions
  }()
}

/// hiredis's incremental parser. It cannot be used after an error.
package struct RedisParser: ~Copyable {
  private let reader: UnsafeMutablePointer<redisReader> = redisReaderCreateWithFunctions(
    BoundedReplies.functions)
  private let maximumReplyBytes: Int = 64 << 20
  private var incompleteBytes = 0

  package init() {}

  deinit { redisReaderFree(reader) }

  /// - Returns: the replies that these bytes complete.
  package mutating func parse(_ bytes: ByteBuffer) throws(StoreError) -> [RedisReply] {
    let reader = reader
    // If feeding fails, so does the next call for a reply.
    _ = bytes.withUnsafeReadableBytes {
      redisReaderFeed(reader, $0.bindMemory(to: CChar.self).baseAddress, $0.count)
    }
    var replies: [RedisReply] = []
    while true {
      var reply: UnsafeMutableRawPointer?
      guard redisReaderGetReply(reader, &reply) == REDIS_OK else {
        throw StoreError(.unavailable, "the response is not in the Redis protocol")
      }
      guard let reply else { break }
      replies.append(Self.convert(reply.load(as: redisReply.self)))
      freeReplyObject(reply)
    }
    incompleteBytes = replies.isEmpty ? incompleteBytes + bytes.readableBytes : 0
    guard incompleteBytes <= maximumReplyBytes else {
      throw StoreError(.unavailable, "a reply is larger than \(maximumReplyBytes) bytes")
    }
    return replies
  }

  /// `BoundedReplies` limits this recursion.
  private static func convert(_ reply: redisReply) -> RedisReply {
    switch reply.type {
    case REDIS_REPLY_INTEGER: .integer(Int(reply.integer))
    case REDIS_REPLY_STRING, REDIS_REPLY_STATUS:
      .string(Array(UnsafeRawBufferPointer(start: reply.str, count: reply.len)))
    case REDIS_REPLY_ERROR: .error(String(cString: reply.str))
    case REDIS_REPLY_ARRAY: .array((0..<reply.elements).map { convert(reply.element[$0]!.pointee) })
    default: .null
    }
  }
}
