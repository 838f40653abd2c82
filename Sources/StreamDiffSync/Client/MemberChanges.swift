import NIOCore
package import StreamDiffCore
import StreamDiffTransport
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

  /// Makes voters learners. The caller has checked that they are members, because a server that cannot demote gives the
  /// same status as for an unknown one.
  package func demote(_ members: [NodeID]) async throws(ClientFailure) {
    let request = ChangeMembersRequest.demote(members)
    do {
      _ = try await connection.run { rpc in
        try await rpc.unary(Self.path("Group/ChangeMembers"), request.encode(), timeout: Self.readTimeout)
      }
    } catch let error as RPCError where error.status.code == .invalidArgument {
      throw ClientFailure(.refused, "the leader's release cannot demote a member: upgrade the group")
    } catch {
      throw ClientFailure(error)
    }
  }
}
