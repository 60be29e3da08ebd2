//! Describes the endpoints for tasks.

use connect_rest_model::*;

use crate::rest::openapi::operation::{Operation, typed};

const NO_TASK: &str = "The connector or the task does not exist.";

pub fn tasks() -> Vec<Operation> {
    vec![
        Operation::new("GET /connectors/{connector}/tasks", "getTaskConfigs", "List the tasks of a connector")
            .shared(&["secrets"])
            .returns(200, typed::<Vec<TaskInfo>>(), "The ids and configurations of the tasks.")
            .needs_connector(),
        Operation::new("GET /connectors/{connector}/tasks/{task}/status", "getTaskStatus", "Get the status of a task")
            .shared(&["secrets"])
            .returns(200, typed::<TaskStatus>(), "The status.")
            .fails(404, NO_TASK),
        Operation::new("POST /connectors/{connector}/tasks/{task}/restart", "restartTask", "Restart a task")
            .shared(&["Change-Note"])
            .empty(204, "The task was restarted.")
            .fails(404, NO_TASK),
    ]
}
