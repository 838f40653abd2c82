import StreamDiffCore

extension ValuesFormat {
  private static let pageEntries = 256

  /// Infers the key field from the first entries of a keyspace.
  /// - Parameter named: the field that the user gave, which the entries must confirm.
  static func sample(_ keyspace: KeyspaceName, named: String?, _ client: any PullClient) async throws
    -> ValuesFormat
  {
    let sample = try await client.entries(after: [], limit: sampledEntries, in: keyspace)
    var format = ValuesFormat(of: keyspace, sample: sample)
    guard let named else { return format }
    let field = Array(named.utf8)
    guard sample.isEmpty || format.keyFields.contains(field) else {
      throw ClientFailure(
        .refused,
        "\(printable(field)) is not the key of \(keyspace): name the field of `push --key`, or omit --key")
    }
    format.keyFields = [field]
    return format
  }

  /// Reads the keyspace until only one field fits its entries, or to its end.
  func narrowed(_ client: any PullClient) async throws -> ValuesFormat {
    var format = self
    var after: [UInt8] = []
    while format.keyFields.count > 1 {
      let page = try await client.entries(after: after, limit: Self.pageEntries, in: keyspace)
      guard let last = page.last else { break }
      for entry in page { format.narrow(key: entry.key, value: entry.value) }
      after = last.key
    }
    return format
  }
}
