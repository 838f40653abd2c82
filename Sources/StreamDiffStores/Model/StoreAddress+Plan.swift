package import StreamDiffCore

extension StoreAddress {
  /// Why this kind of store cannot follow a plan; `nil` if it can.
  package func fault(of plan: MigrationPlan) -> String? {
    guard kind == .etcd, plan.movesDeadlines else { return nil }
    return "--ttl needs Redis: an etcd lease belongs to a running client, so it cannot move"
  }
}
