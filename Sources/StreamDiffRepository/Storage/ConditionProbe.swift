extension ObjectStore {
  /// Tests whether the store enforces the conditions of a put. Some S3 servers accept the headers and ignore them.
  ///
  /// The probe writes one small object, and tries two puts that must fail. Several writers may probe at once, and none needs
  /// the right to delete. The object stays, so that one writer's cleanup cannot make another's put succeed.
  package func honorsConditions() async throws -> Bool {
    if case .directory = address.location { return true }
    let content = Array("StreamDiff tests conditional writes with this object.\n".utf8)
    try await put(ObjectName.probe, content)
    for condition in [PutCondition.absent, .matching(EntityTag("\"\(String(repeating: "0", count: 32))\""))] {
      guard try await refuses(content, if: condition) else { return false }
    }
    return true
  }

  private func refuses(_ content: [UInt8], if condition: PutCondition) async throws -> Bool {
    var attemptsLeft = 3
    while true {
      do {
        try await put(ObjectName.probe, content, if: condition)
        return false
      } catch let error as ObjectStoreError {
        attemptsLeft -= 1
        switch error.code {
        case .preconditionFailed: return true
        case .unsupported: return false
        // The content is always the same, so the outcome does not matter.
        case .outcomeUnknown where attemptsLeft > 0: continue
        default: throw error
        }
      }
    }
  }
}
