import StreamDiffCore
package import StreamDiffReplica
package import StreamDiffStorage
import StreamDiffWire

extension StorageError: ClientFailureConvertible {
  package var clientFailure: ClientFailure {
    switch code {
    case .damaged: ClientFailure(.verification, "\(self)")
    case .locked, .newerFormat, .foreign: ClientFailure(.refused, "\(self)")
    default: ClientFailure(.failed, "\(self)")
    }
  }
}

extension ReplicaError: ClientFailureConvertible {
  package var clientFailure: ClientFailure { ClientFailure(isDamage ? .verification : .failed, detail) }
}

extension Replica {
  /// Refuses a write that would create a keyspace with a reserved name. One that exists already stays usable.
  func checkCreation(of name: KeyspaceName) throws(GRPCStatus) {
    guard let reason = DisguisedRecord.refusal(of: name),
      store.keyspace(named: name.deadlinesOwner ?? name) == nil
    else { return }
    throw GRPCStatus(.failedPrecondition, reason)
  }
}
