package portcullistest

import "syscall"

// stopWithParent covers a test process that panics, times out or is killed, and so runs no cleanup.
func stopWithParent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
}
