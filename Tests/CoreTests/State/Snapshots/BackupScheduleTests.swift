import StreamDiffCore
import Testing

@Suite struct BackupScheduleTests {
  private let hour = Duration.seconds(3600)

  private func isDue(_ schedule: BackupSchedule, at seconds: Int, hasData: Bool = true) -> Bool {
    schedule.isDue(every: hour, hasData: hasData, now: .seconds(seconds))
  }

  @Test func theFirstBackupIsDueWithTheFirstDataOrAfterOneInterval() {
    let schedule = BackupSchedule(now: .zero)
    #expect(isDue(schedule, at: 0))
    #expect(!isDue(schedule, at: 3599, hasData: false))
    #expect(isDue(schedule, at: 3600, hasData: false))
  }

  @Test func aRestartDoesNotPostponeABackup() {
    let schedule = BackupSchedule(now: .zero, lastBackup: .seconds(-3000))
    #expect(schedule.age(now: .seconds(1)) == .seconds(3001))
    #expect(!isDue(schedule, at: 599))
    #expect(isDue(schedule, at: 600))
  }

  @Test func aRecordFromTheFutureCountsAsNoBackup() {
    #expect(isDue(BackupSchedule(now: .zero, lastBackup: hour * 1000), at: 0))
  }

  @Test func aRequestThatProducesNoSnapshotIsRepeated() {
    var schedule = BackupSchedule(now: .zero)
    schedule.snapshotRequested(now: .zero)
    #expect(!isDue(schedule, at: 59))
    #expect(isDue(schedule, at: 60))
  }

  @Test func aFailureIsAProblemUntilTheHookSucceeds() {
    var schedule = BackupSchedule(now: .zero)
    schedule.hookStarted(now: .zero)
    #expect(!isDue(schedule, at: 9000), "the hook is still running")
    schedule.hookEnded(failure: "exit code 1")
    #expect(!isDue(schedule, at: 3599) && isDue(schedule, at: 3600))
    schedule.hookStarted(now: hour)
    #expect(schedule.problem(every: nil, timeout: hour, now: hour) == .failed("exit code 1"))
    schedule.hookEnded(failure: nil)
    #expect(schedule.problem(every: nil, timeout: hour, now: hour) == nil)
  }

  @Test func aBackupIsOverdueAfterTwoIntervalsAndTheTimeout() {
    var schedule = BackupSchedule(now: .zero)
    let results = [schedule.backedUp(stateAt: hour), schedule.backedUp(stateAt: .zero)]
    #expect(results == [true, false], "an export of an older snapshot is not the newest backup")
    #expect(schedule.problem(every: hour, timeout: hour, now: hour * 4) == nil)
    #expect(schedule.problem(every: hour, timeout: hour, now: hour * 5) == .overdue(age: hour * 4))
    #expect(schedule.problem(every: nil, timeout: hour, now: hour * 5) == nil)
  }

  @Test func onlyAChosenIntervalWithoutAnotherTriggerSchedulesBackups() {
    var settings = SnapshotSettings()
    #expect(settings.backupInterval == nil)
    settings.isIntervalChosen = true
    #expect(settings.backupInterval == settings.interval)
    settings.entries = 1
    #expect(settings.backupInterval == nil)
    settings.entries = nil
    settings.profile = .off
    #expect(settings.backupInterval == nil)
  }
}
