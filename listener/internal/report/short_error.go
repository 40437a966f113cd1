package report

import "github.com/goeventstore/eventstore/internal/app/redact"

// shortError returns an error's text, or "" for nil. The text is limited, because every status update repeats it.
func shortError(err error) string {
	if err == nil {
		return ""
	}
	return redact.Shorten(redact.Error(err))
}
