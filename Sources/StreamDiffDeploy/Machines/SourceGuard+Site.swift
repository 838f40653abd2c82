import StreamDiffCore

/// A deployment saves what its guard knows, so that a hold outlasts the process.
extension SourceGuard {
  mutating func load(_ site: SiteState) {
    trail = site.record.trail
    head = site.record.head
    hold = site.record.hold
    preserved = site.record.preserved
    succession = site.record.failures.succession
    origin = site.origin
    position = nil
  }

  func write(into site: inout SiteState) {
    site.record.trail = trail
    site.record.head = head
    site.record.hold = hold
    site.record.preserved = preserved
    site.record.failures.succession = succession
    site.origin = origin
  }
}
