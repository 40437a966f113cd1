//go:build !unix

package postgres

import (
	"errors"
	"syscall"
)

func attributes(string) (*syscall.SysProcAttr, error) {
	return nil, errors.New("the tests start PostgreSQL only on Unix")
}
