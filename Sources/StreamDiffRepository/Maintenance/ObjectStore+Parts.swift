extension ObjectStore {
  /// Lists a repository of any size. If it has too many objects for one listing, this goes through the leftovers, and
  /// through the objects by the digits of their generations; it then leaves out foreign files.
  func listInParts(
    prefix: String = "", isolation: isolated (any Actor)? = #isolation,
    _ visit: ([ListedObject]) async throws -> Void
  ) async throws {
    let listed: [ListedObject]
    do { listed = try await listAll(prefix: prefix) } catch let error as ObjectStoreError
      where error == address.tooManyObjects && !prefix.hasSuffix("-") && prefix.count < 32
    {
      let folder = prefix.isEmpty ? ObjectReference.prefix : prefix
      let parts =
        "0123456789-".map { folder + String($0) } + (prefix.isEmpty ? [ObjectName.uploadPrefix] : [])
      for part in parts { try await listInParts(prefix: part, visit) }
      return
    }
    try await visit(listed)
  }
}
