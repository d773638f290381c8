//go:build !linux

package portcullistest

import "syscall"

func stopWithParent() *syscall.SysProcAttr {
	return nil
}
