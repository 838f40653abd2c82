package import StreamDiffReplica
package import StreamDiffStorage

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
