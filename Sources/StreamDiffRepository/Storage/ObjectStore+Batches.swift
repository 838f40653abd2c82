extension ObjectStore {
  /// Reads a whole object of at most `limit` bytes.
  package func get(_ name: String, limit: Int) async throws -> StoredObject {
    guard let object = try await get(name, limit: limit, unless: nil) else {
      preconditionFailure("a store reported \(name) as unchanged without a tag")
    }
    return object
  }

  /// Writes an object without a condition. That is safe to repeat if the name determines the content.
  package func put(_ name: String, _ bytes: [UInt8]) async throws { try await put(name, bytes, if: .none) }

  /// Reads every page of a listing, and sorts the objects by name.
  package func listAll(prefix: String = "") async throws -> [ListedObject] {
    var objects: [ListedObject] = []
    var cursor: ListingCursor?
    // A page may be empty, so a server that pages forever is stopped by counting those too.
    var remaining = StorageLimits.listedObjects
    repeat {
      let page = try await list(prefix: prefix, after: cursor)
      remaining -= page.objects.isEmpty ? 100 : page.objects.count
      guard remaining >= 0 else { throw address.tooManyObjects }
      guard page.next == nil || page.next != cursor else {
        throw ObjectStoreError(.failed, "\(address): the server repeats a page of the listing")
      }
      objects += page.objects
      cursor = page.next
    } while cursor != nil
    return objects.sorted { $0.name.utf8.lexicographicallyPrecedes($1.name.utf8) }
  }

  /// Deletes objects, several at a time. Stops at the first failure.
  package func delete(_ names: [String]) async throws {
    try await withThrowingTaskGroup(of: Void.self) { group in
      for (index, name) in names.enumerated() {
        if index >= StorageLimits.parallelDeletes { try await group.next() }
        group.addTask { try await self.delete(name) }
      }
      for try await _ in group {}
    }
  }
}

extension RepositoryAddress {
  package var tooManyObjects: ObjectStoreError {
    ObjectStoreError(
      .failed,
      "\(self) lists more than \(StorageLimits.listedObjects) objects; give the repository a prefix of its own"
    )
  }
}
