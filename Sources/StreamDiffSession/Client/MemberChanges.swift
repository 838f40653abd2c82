package import StreamDiffCore
import StreamDiffWire

extension StreamDiffClient {
  /// Removes members as `remove` does, and says what becomes of their keys.
  /// - Returns: the members whose keys are barred, and those with a key that a remaining member presents.
  package func removeReportingKeys(_ members: [NodeID]) async throws(ClientFailure) -> (
    barred: [NodeID], shared: [NodeID]
  ) {
    let response: ChangeMembersResponse = try await call(
      "Group/ChangeMembers", ChangeMembersRequest.remove(members), isUserInput: true)
    return (response.barred, response.shared)
  }

  /// Makes voters learners.
  package func demote(_ members: [NodeID]) async throws(ClientFailure) {
    let _: ChangeMembersResponse = try await call(
      "Group/ChangeMembers", ChangeMembersRequest.demote(members), isUserInput: true)
  }
}
