import NIOCore
package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

extension StreamDiffClient {
  /// The group's grants and revocations, not verified. Needs a quorum.
  package func tokenRecords() async throws(ClientFailure) -> [TokenRecord] {
    var records: [TokenRecord] = []
    try await scan(
      prefix: TokenRecord.keyPrefix, keysOnly: false, limit: TokenRecord.maximumCount, in: .reserved
    ) {
      page in
      records += page.entries.compactMap { TokenRecord(decoding: $0.value) }
      return true
    }
    return records
  }

  /// The tokens that would name no member after a removal. Needs a quorum.
  package func tokens(strandedBy leaving: [PeerAddress], remaining: [PeerAddress]) async throws(ClientFailure)
    -> [TokenName]
  {
    let records = try await tokenRecords()
    guard !records.isEmpty else { return [] }
    var addresses = TokenAddresses()
    try await scan(
      prefix: TokenAddresses.keyPrefix, keysOnly: false, limit: TokenRecord.maximumCount, in: .reserved
    ) { page in
      for entry in page.entries { addresses.insert(key: entry.key, value: entry.value) }
      return true
    }
    return addresses.stranded(
      among: records, leaving: leaving, remaining: remaining, announced: try await announcement().addresses,
      now: Certificate.currentTime)
  }

  package func replicate(_ records: [TokenRecord]) async throws(ClientFailure) {
    for page in records.pages(of: TokenRecords.maximumCount) {
      _ = try await callTokens("Add", TokenRecords(page).encode())
    }
  }

  /// The member's `roles.conf`, with the lines that it has taken from the group.
  package func rolesFile() async throws(ClientFailure) -> [UInt8] {
    let response = try await callTokens("Roles", ByteBuffer())
    do { return try RolesResponse(decoding: response).text } catch { throw ClientFailure(error) }
  }

  private func callTokens(_ method: String, _ request: ByteBuffer) async throws(ClientFailure) -> ByteBuffer {
    do {
      return try await connection.run { rpc in
        try await rpc.unary(Self.path("Tokens/\(method)"), request, timeout: Self.readTimeout)
      }
    } catch {
      throw ClientFailure(error)
    }
  }
}
