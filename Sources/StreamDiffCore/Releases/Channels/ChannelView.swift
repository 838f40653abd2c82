/// What a channel names at one moment, with its rollout in batches.
package struct ChannelView: Hashable, Sendable {
  package let named: MachineReport.Content?
  /// `nil` unless machines have to wait for their turns.
  package let rollout: BatchRollout?

  package init(naming named: MachineReport.Content?, rollout: BatchRollout?) {
    self.named = named
    self.rollout = rollout?.holdsMachines == true ? rollout?.withoutTexts : nil
  }

  /// The version to which the machines switch.
  package var goal: MachineReport.Content? { rollout?.candidate ?? named }
}
