package import StreamDiffCore

/// Why a call failed, where a client acts on more than the status code. It travels in a trailer.
package enum StatusReason: Hashable, Sendable {
  case missingKeyspace(KeyspaceName)
  case notVersioned
  /// The damage is on the server's disk, and did not happen on the way.
  case storedDamage
  /// A push would keep values that the server has lost, and its sender may have them.
  case knownDamage
  case needsOperator
  case needsWriter
  /// The call has followed a redirect, and another group answers at that address.
  case otherGroup
  /// A forced group has taken the place of the server's group.
  case superseded

  static let field: String = "streamdiff-reason"

  /// The value of the trailer.
  var text: String {
    switch self {
    case .missingKeyspace(let name): "missing-keyspace \(name)"
    case .notVersioned: "not-versioned"
    case .storedDamage: "stored-damage"
    case .knownDamage: "known-damage"
    case .needsOperator: "needs-operator"
    case .needsWriter: "needs-writer"
    case .otherGroup: "other-group"
    case .superseded: "superseded"
    }
  }

  /// - Returns: `nil` for a reason of a later release.
  init?(_ text: String) {
    let keyspace = text.split(separator: " ").last.flatMap { KeyspaceName(String($0)) }
    let known: [StatusReason?] = [
      .notVersioned, .storedDamage, .knownDamage, .needsOperator, .needsWriter, .otherGroup, .superseded,
      keyspace.map { .missingKeyspace($0) },
    ]
    guard let reason = known.compactMap(\.self).first(where: { $0.text == text }) else { return nil }
    self = reason
  }
}

extension GRPCStatus {
  package init(_ code: GRPCStatusCode, _ message: String, reason: StatusReason?) {
    self.init(code, message)
    self.reason = reason
  }

  package init(_ code: GRPCStatusCode = .notFound, missing keyspace: KeyspaceName) {
    self.init(code, "there is no keyspace \(keyspace)", reason: .missingKeyspace(keyspace))
  }
}
