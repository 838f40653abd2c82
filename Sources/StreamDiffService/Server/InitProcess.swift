import CLinux
import Glibc

/// The duties of a container's process 1, which inherits all orphans and gets no signal that it does not handle.
///
/// The program runs in a child. Its commands are then its own children, so the reaper cannot take their status.
package enum InitProcess {
  private static let forwarded: [Int32] = [SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2]

  /// Returns in a new child, or in this process if there can be none. Call it before any thread starts.
  package static func continueInChild() {
    var (signals, former) = (sigset_t(), sigset_t())
    sigemptyset(&signals)
    for number in forwarded + [SIGCHLD] { sigaddset(&signals, number) }
    sigprocmask(SIG_BLOCK, &signals, &former)
    let child = streamdiff_fork()
    if child > 0 { supervise(child, waitingFor: &signals) }
    sigprocmask(SIG_SETMASK, &former, nil)
  }

  private static func supervise(_ child: pid_t, waitingFor signals: inout sigset_t) -> Never {
    while true {
      let number = sigwaitinfo(&signals, nil)
      if forwarded.contains(number) { kill(child, number) }
      var status: Int32 = 0
      while case let ended = waitpid(-1, &status, WNOHANG), ended > 0 {
        if ended == child { _exit(status & 0x7f == 0 ? status >> 8 : 128 + status & 0x7f) }
      }
    }
  }
}
