package report

import (
	"strings"
	"unicode/utf8"

	"github.com/goeventstore/eventstore/internal/app/redact"
)

// shortError returns an error's text, or "" for nil. The text is limited, because every status update repeats it.
func shortError(err error) string {
	if err == nil {
		return ""
	}
	return withoutMiddle(redact.Error(err))
}

// withoutMiddle limits the text of an error to 500 characters. It replaces the middle with an ellipsis, between words
// if possible, because a wrapped error begins with what failed and ends with the cause.
func withoutMiddle(text string) string {
	const limit, start, longestWord, gap = 500, 200, 30, " … "
	characters := []rune(text)
	if len(characters) <= limit {
		return text
	}

	head := string(characters[:start])
	tail := string(characters[len(characters)-(limit-start-utf8.RuneCountInString(gap)):])
	if i := strings.LastIndexByte(head, ' '); i >= len(head)-longestWord {
		head = head[:i]
	}
	if i := strings.IndexByte(tail, ' '); i >= 0 && i < longestWord {
		tail = tail[i+1:]
	}
	return head + gap + tail
}
