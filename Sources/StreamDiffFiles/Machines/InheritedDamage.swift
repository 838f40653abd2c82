package import StreamDiffCore

/// Decides how a push goes on when its server knows of damage in the content that the push builds on.
///
/// The push heals before it compares. What its source lacks may yet be replaced, so only the finished draft shows whether
/// damage remains. The server's refusal of that draft gets another repair, since the push itself may have found new damage.
package struct InheritedDamage: Sendable {
  /// A repair can lead the server to further damage in the same pack, and a failing disk can do so without end.
  private static let repairLimit: Int = 4

  /// Whether the push must fail rather than publish known damage.
  private let isRefused: Bool
  private var repairs: Int = 0
  private var hasGivenUp: Bool = false
  /// Whether the last repair has left damage behind, so that a push that has finished must ask what remains.
  package private(set) var mayRemain: Bool = false

  package init(isRefused: Bool) { self.isRefused = isRefused }

  /// Whether the push has to fail instead of calling again.
  package var endsPush: Bool { isRefused && hasGivenUp }

  /// Whether the next call asks the server to refuse known damage.
  package var isChecked: Bool { !hasGivenUp }

  /// Adds the checks that the next call asks the server for.
  package func addChecks(to request: PublishRequest) -> PublishRequest {
    var request = request
    request.healsFirst = repairs == 0
    request.needsIntact = isChecked
    return request
  }

  /// Takes the result of the repair that has followed a refusal.
  /// - Parameter isComplete: whether all damage that the server has listed was healed.
  package mutating func repaired(isComplete: Bool) {
    repairs += 1
    let isDraftDamaged = repairs > 1 && !isComplete
    hasGivenUp = isDraftDamaged || repairs >= Self.repairLimit
    mayRemain = !isComplete || hasGivenUp
  }
}
