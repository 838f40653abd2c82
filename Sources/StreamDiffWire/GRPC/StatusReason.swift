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
  /// Release 0.3.0 has ignored a request to move a tag.
  case cannotMoveTags
  /// The server's release has no exceptions in its patterns.
  case cannotReadExceptions

  static let field: String = "streamdiff-reason"

  /// The value of the trailer; `nil` for the reasons that only older releases have.
  var text: String? {
    switch self {
    case .missingKeyspace(let name): "missing-keyspace \(name)"
    case .notVersioned: "not-versioned"
    case .storedDamage: "stored-damage"
    case .knownDamage: "known-damage"
    case .needsOperator: "needs-operator"
    case .needsWriter: "needs-writer"
    case .otherGroup: "other-group"
    case .cannotMoveTags, .cannotReadExceptions: nil
    }
  }

  /// - Returns: `nil` for a reason of a later release.
  init?(_ text: String) {
    let known: [StatusReason?] = [
      .notVersioned, .storedDamage, .knownDamage, .needsOperator, .needsWriter, .otherGroup,
      Self.missingKeyspace(ending: text),
    ]
    guard let reason = known.compactMap(\.self).first(where: { $0.text == text }) else { return nil }
    self = reason
  }

  /// Recognizes the messages of releases up to 0.4.0, which send no reason. Those texts cannot change any more.
  init?(ofOlderServer status: GRPCStatus) {
    let message = status.message
    switch status.code {
    case .unavailable where message.hasPrefix("the call is for group "): self = .otherGroup
    case .notFound, .unavailable:
      guard message.hasPrefix("there is no keyspace "), message.split(separator: " ").count == 5,
        let reason = Self.missingKeyspace(ending: message)
      else { return nil }
      self = reason
    case .failedPrecondition where message.contains(" has no versions: `push --atomic`"): self = .notVersioned
    case .failedPrecondition where message.contains("choose another, or run `streamdiff version untag"):
      self = .cannotMoveTags
    case .dataLoss where message.hasPrefix("damaged: "): self = .storedDamage
    case .permissionDenied where message.contains("needs the role operator"): self = .needsOperator
    case .invalidArgument where message.contains("exclude: '\(Exclusions.exceptionMark)"):
      self = .cannotReadExceptions
    default: return nil
    }
  }

  private static func missingKeyspace(ending text: String) -> StatusReason? {
    text.split(separator: " ").last.flatMap { KeyspaceName(String($0)) }.map { .missingKeyspace($0) }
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
