import StreamDiffCore
package import StreamDiffFiles

/// A failure that concerns a repository's content or keys. `detail` names the cause and the remedy.
package struct RepositoryError: Error, Hashable, Sendable, CustomStringConvertible {
  package enum Code: Sendable {
    /// An object is missing, fails its hash or breaks the format.
    case damaged
    /// The signature or the encryption is not what the user's keys demand, or the repository has been replaced.
    case untrusted
    /// The head is older than one that was seen before. A cache in front of the storage may cause this for a while.
    case stale
    /// A newer release wrote the repository.
    case unsupported
    case refused
    /// Another writer has replaced the head. The objects written for the old one are void.
    case conflict
    case notFound
    /// The head may have been replaced or not.
    case outcomeUnknown
  }

  package var code: Code
  package var detail: String
  private var bareSymptom: String?

  package init(_ code: Code, _ detail: String) { (self.code, self.detail) = (code, detail) }

  init(damage symptom: String, advice: String = ": choose another version") {
    self.init(.damaged, symptom + advice)
    bareSymptom = symptom
  }

  /// The detail without the advice that is meant for readers.
  var symptom: String { bareSymptom ?? detail }

  package var description: String { detail }
}

extension RepositoryError: ClientFailureConvertible {
  package var clientFailure: ClientFailure {
    switch code {
    case .damaged, .untrusted: ClientFailure(.verification, detail)
    case .stale: ClientFailure(.verification, detail, isTransient: true)
    case .unsupported, .refused: ClientFailure(.refused, detail)
    case .conflict: ClientFailure(.refused, detail, reason: .conflict)
    case .notFound: ClientFailure(.failed, detail).caused(by: .missing)
    case .outcomeUnknown: ClientFailure(.unknown, detail, isTransient: true)
    }
  }
}
