import StreamDiffCore
import StreamDiffWire

extension EtcdStore {
  /// The keys of all migrations of this prefix.
  private var ownKeys: StoreScope { StoreScope(prefix: (scope.end ?? scope.prefix) + StoreScope.marker) }

  func review() async throws -> [String] {
    var watched = EtcdRange(from: scope.prefix, to: scope.end == nil ? nil : ownKeys.end)
    watched.limit = 1
    do {
      _ = try await session.read(watched)
      for range in scope.coveredRanges + [EtcdRange(from: ownKeys.prefix, to: ownKeys.end)] {
        try await probe(.delete(range))
      }
    } catch let error as StoreError where error.code == .denied {
      let end = scope.end.map { "to '\(printable($0))#'" } ?? "on"
      throw StoreError(
        .denied, "\(error); a migration needs readwrite on the keys from '\(printable(scope.prefix))' \(end)")
    }
    guard try await isFull() else { return [] }
    throw StoreError(
      .full,
      "\(address) is full, and a migration has to write its guard key there: compact and defragment it, or raise "
        + "--quota-backend-bytes, then run `etcdctl alarm disarm`. `streamdiff push` can copy from a full etcd"
    )
  }

  func isFull() async throws -> Bool {
    do { try await probe(.put(ownKeys.prefix, value: [])) } catch let error as StoreError
      where error.code == .full
    {
      return true
    }
    return false
  }

  var fenceRefusal: StoreError? { isReadOnly ? .readOnly(address) : nil }

  func refusesFence() async throws -> Bool { try await isFull() }

  /// An etcd without a quorum refuses reads too.
  func writeRefusal() -> String? { nil }

  /// Has etcd check a step without running it. No key has a negative revision, and etcd checks the rights and the quota
  /// for a transaction's steps before its conditions.
  private func probe(_ step: EtcdTransaction.Step) async throws {
    let key = ownKeys.prefix + "probe".utf8
    let transaction = EtcdTransaction(if: [.modified(key, at: -1)], [step])
    _ = try await session.client.call("KV/Txn", transaction.encode(), isWrite: false) {
      try EtcdResponse(transaction: $0)
    }
  }
}

extension StoreScope {
  /// The commands that take away a role's write rights, except for the skipped keys.
  var etcdRevocation: String {
    let grants = skipped.filter { $0.starts(with: prefix) }.map { ("readwrite", $0) } + [("read", prefix)]
    let remark =
      excluded.isEmpty
      ? "" : " # etcd cannot grant rights by pattern: write the keys under --exclude as another role"
    return grants.map { right, keys in
      let separator = keys.first == UInt8(ascii: "-") ? "-- " : ""
      return "etcdctl role grant-permission ROLE --prefix=true \(right) \(separator)\(shellWord(keys))"
    }.joined(separator: " && ") + remark
  }

  /// The prefix's range without the skipped prefixes.
  fileprivate var coveredRanges: [EtcdRange] {
    var ranges: [EtcdRange] = []
    var start = prefix
    for gap in skipped.filter({ $0.starts(with: prefix) }).sorted(by: { KeyOrder.precedes($0, $1) }) {
      if KeyOrder.precedes(start, gap) { ranges.append(EtcdRange(from: start, to: gap)) }
      guard let next = StoreScope(prefix: gap).end, next != end else { return ranges }
      if KeyOrder.precedes(start, next) { start = next }
    }
    return ranges + [EtcdRange(from: start, to: end)]
  }
}
