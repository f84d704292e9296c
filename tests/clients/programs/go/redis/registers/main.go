// Checks with Porcupine that a history of operations on registers is linearizable. The history is a JSON array on stdin.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"math"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

// An operation has the kind get, put, delete or swap. An empty value stands for a missing one.
type operation struct {
	Kind, Key, Expected, Value string
	Result                     any
	Call                       int64
	// Return is nil if the outcome is unknown.
	Return *int64
}

var model = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		op := input.(operation)
		switch {
		case op.Kind == "get":
			return op.Result == state, state
		case op.Kind != "swap":
			return true, op.Value
		case op.Expected == state:
			return op.Result != false, op.Value
		default:
			return op.Result != true, state
		}
	},
}

func main() {
	var history []operation
	if err := json.NewDecoder(os.Stdin).Decode(&history); err != nil {
		log.Fatal(err)
	}

	byKey := map[string][]porcupine.Operation{}
	for _, op := range history {
		returned := int64(math.MaxInt64)
		if op.Return != nil {
			returned = *op.Return
		}
		byKey[op.Key] = append(byKey[op.Key], porcupine.Operation{Input: op, Call: op.Call, Return: returned})
	}

	for key, operations := range byKey {
		if result := porcupine.CheckOperationsTimeout(model, operations, 3*time.Minute); result != porcupine.Ok {
			fmt.Println(result, key)
			return
		}
	}
	fmt.Println(porcupine.Ok)
}
