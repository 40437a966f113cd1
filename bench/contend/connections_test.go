package contend

import "testing"

// counted is a load whose step is one operation.
type counted struct{ closed *int }

func (counted) Run(turn *Turn) (ops int64, _ error) {
	for turn.Next() {
		ops++
	}
	return ops, nil
}

func (c counted) Close() error {
	*c.closed++
	return nil
}

func TestNewConnectionGivesEachStepAClient(t *testing.T) {
	const steps = 3
	for isNew, want := range map[bool]int{false: 1, true: steps} {
		var opened, closed int
		task := Task{Count: steps, NewConnection: isNew}
		load, err := task.open(func(*Task) (Load, error) {
			opened++
			return counted{&closed}, nil
		})
		if err != nil {
			t.Fatal(err)
		}
		result, err := task.Measure(load)
		if err != nil {
			t.Fatal(err)
		}
		if err := load.Close(); err != nil {
			t.Fatal(err)
		}
		if result.Ops != steps || opened != want || closed != want {
			t.Errorf("NewConnection %t: %d steps, %d clients, %d of them closed", isNew, result.Ops, opened, closed)
		}
	}
}
