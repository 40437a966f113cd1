package main

import "errors"

// errProblems says that status has printed problems. The program then ends without a further message.
var errProblems = errors.New("there are problems")

// showStatus is the command status.
type showStatus struct {
	httpConnection `embed:""`
	output         `embed:""`
}
