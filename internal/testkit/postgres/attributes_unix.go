//go:build unix

package postgres

import (
	"os"
	"syscall"
)

// attributes returns the attributes for the processes of PostgreSQL. PostgreSQL refuses to run as root, so root gives
// the directory and the processes to the user nobody.
func attributes(folder string) (*syscall.SysProcAttr, error) {
	a := &syscall.SysProcAttr{Setpgid: true} // so that an interrupt in the terminal does not reach the server
	if os.Getuid() != 0 {
		return a, nil
	}
	const nobody = 65534
	a.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	return a, os.Chown(folder, nobody, nobody)
}
