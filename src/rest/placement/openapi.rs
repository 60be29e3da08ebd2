//! Describes the endpoints for labels, drains and moves.

use connect_rest_model::*;
use serde_json::json;

use crate::rest::openapi::operation::{Operation, flag, text, typed};

pub fn placement() -> Vec<Operation> {
    let example = json!({"moves": [{"connector": "orders", "task": 0, "to": "connect-2:8083"}]});

    vec![
        Operation::new("GET /cluster/placement", "getPlacement", "List labels and drains, and where tasks may run")
            .details("Covers the connectors that the caller may view.")
            .returns(200, typed::<PlacementView>(), "The placement as the responding worker sees it."),
        Operation::new("PUT /cluster/members/{member}/drain", "drainMember", "Empty a worker, and keep it empty")
            .details("The member may also be given by its `worker.name`. The drain outlasts restarts.")
            .query("force", flag(false), "Whether to drain the worker even if a connector can run nowhere else.")
            .returns(200, typed::<DrainResponse>(), "The drain is stored. The units may still be moving.")
            .fails(404, "The member does not exist.")
            .fails(409, "The member is the last for a connector, or shares its name."),
        Operation::new("DELETE /cluster/members/{member}/drain", "undrainMember", "End the drain of a worker")
            .details("The member may also be given by its `worker.name`, and need not be running.")
            .returns(200, typed::<DrainResponse>(), "The worker is no longer drained, and takes its share again.")
            .fails(404, "There is neither such a member nor such a drain."),
        Operation::new("POST /cluster/moves", "moveTasks", "Move tasks to workers, and pin them there")
            .details("Either all moves are accepted or none is. Failover, labels and drains override a pin.")
            .body(typed::<MoveTasksRequest>(), example)
            .returns(200, typed::<PinsResponse>(), "The pins are stored. The tasks may still be moving.")
            .fails(404, "A connector, task or worker does not exist.")
            .fails(409, "A worker may not run its task, or there are too many pins."),
        Operation::new("DELETE /cluster/moves", "unpinTasks", "Remove the pins of tasks")
            .query("connector", text(), "The connector whose pins to remove. By default, all pins are removed.")
            .returns(200, typed::<PinsResponse>(), "The pins are removed. No task moves."),
    ]
}
