import StreamDiffCore
import StreamDiffService

extension JSON {
  /// The result of a single write.
  static func applied(at index: LogIndex, deadline: KeyDeadline? = nil) -> JSON {
    .object([("outcome", "applied"), ("index", .number(index.rawValue))] + (deadline?.jsonMembers ?? []))
  }
}

extension KeyDeadline {
  fileprivate var jsonMembers: [(String, JSON)] {
    [("deadline", .string(description)), ("deadline_ms", .number(unixMilliseconds))]
  }

  /// The deadline's JSON fields, each after a comma, to append to an object's other fields.
  var jsonSuffix: [UInt8] { Array(jsonMembers.map { ",\"\($0)\":\($1.text)" }.joined().utf8) }
}
