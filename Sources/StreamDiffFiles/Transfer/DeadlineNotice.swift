import StreamDiffCore
import Synchronization

/// The warnings of transfers that cannot carry deadlines. They have no counts, so a continuous transfer shows each once.
enum DeadlineNotice {
  static func pull(of keyspace: KeyspaceName) -> String {
    "\(keyspace) has keys that expire, and NDJSON does not carry deadlines: the copy has their values only; "
      + "`snapshot export` and `mirror` keep deadlines"
  }

  static func push(of source: TransferLocation, to keyspace: KeyspaceName) -> String {
    "\(finding(source, keyspace)): unchanged keys keep their deadlines, and keys that this push writes have none"
  }

  static func publication(of source: TransferLocation) -> String {
    "\(source.name) has keys that expire, and `push --repo` does not carry deadlines: the version has their values only; "
      + "`repo backup` keeps deadlines"
  }

  static func comparison(with location: TransferLocation, of keyspace: KeyspaceName) -> String {
    "\(finding(location, keyspace)): only values are compared"
  }

  private static func finding(_ location: TransferLocation, _ keyspace: KeyspaceName) -> String {
    let carrier = if case .external = location { "this transfer" } else { "NDJSON" }
    return "\(keyspace) has keys that expire, and \(carrier) does not carry deadlines"
  }
}

/// Lets only the first of several rounds give a warning.
final class FirstWarning: Sendable {
  private let isGiven = Atomic(false)

  /// - Returns: true for the first call.
  func claim() -> Bool { !isGiven.exchange(true, ordering: .relaxed) }
}
