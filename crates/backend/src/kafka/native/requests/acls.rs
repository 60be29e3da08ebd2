//! Sends the admin requests that list and create the ACLs of topics.

use std::ffi::c_char;
use std::ptr;
use std::time::Duration;

use rdkafka::bindings as rd;
use rdkafka::bindings::rd_kafka_AclOperation_t as Acl;
use rdkafka::bindings::rd_kafka_AclPermissionType_t::{
    RD_KAFKA_ACL_PERMISSION_TYPE_ALLOW as ALLOW, RD_KAFKA_ACL_PERMISSION_TYPE_ANY as ANY_PERMISSION,
    RD_KAFKA_ACL_PERMISSION_TYPE_DENY as DENY,
};
use rdkafka::bindings::rd_kafka_ResourcePatternType_t::{
    RD_KAFKA_RESOURCE_PATTERN_ANY as ANY_PATTERN, RD_KAFKA_RESOURCE_PATTERN_LITERAL as LITERAL,
    RD_KAFKA_RESOURCE_PATTERN_PREFIXED as PREFIXED,
};
use rdkafka::bindings::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC as TOPIC;

use super::{
    Client, Code, ERROR_TEXT_BYTES, Op, Owned, PendingRequest, c_string, check_code, copy_c_string, ffi, pointer_slice,
};
use crate::{Result, TopicAcl, TopicOperation};

const OPERATIONS: [(TopicOperation, Acl); 9] = [
    (TopicOperation::All, Acl::RD_KAFKA_ACL_OPERATION_ALL),
    (TopicOperation::Read, Acl::RD_KAFKA_ACL_OPERATION_READ),
    (TopicOperation::Write, Acl::RD_KAFKA_ACL_OPERATION_WRITE),
    (TopicOperation::Create, Acl::RD_KAFKA_ACL_OPERATION_CREATE),
    (TopicOperation::Delete, Acl::RD_KAFKA_ACL_OPERATION_DELETE),
    (TopicOperation::Alter, Acl::RD_KAFKA_ACL_OPERATION_ALTER),
    (TopicOperation::Describe, Acl::RD_KAFKA_ACL_OPERATION_DESCRIBE),
    (TopicOperation::DescribeConfigs, Acl::RD_KAFKA_ACL_OPERATION_DESCRIBE_CONFIGS),
    (TopicOperation::AlterConfigs, Acl::RD_KAFKA_ACL_OPERATION_ALTER_CONFIGS),
];

impl Client {
    /// Returns the ACLs of topics, except for operations that do not apply to topics.
    pub(in crate::kafka) async fn topic_acls(&self, timeout: Duration) -> Result<Vec<TopicAcl>> {
        let op = Op::RD_KAFKA_ADMIN_OP_DESCRIBEACLS;
        let pending = PendingRequest::start(self, op, "listing ACLs".into(), timeout, |options, queue| {
            let (mut text, any): ([c_char; ERROR_TEXT_BYTES], _) = ([0; ERROR_TEXT_BYTES], ptr::null());
            // SAFETY: all arguments are valid during the calls, and the buffer has the given length.
            unsafe {
                let filter = rd::rd_kafka_AclBindingFilter_new(
                    TOPIC,
                    any,
                    ANY_PATTERN,
                    any,
                    any,
                    Acl::RD_KAFKA_ACL_OPERATION_ANY,
                    ANY_PERMISSION,
                    text.as_mut_ptr(),
                    ERROR_TEXT_BYTES,
                );
                let filter = Owned::new(filter, rd::rd_kafka_AclBinding_destroy)?;
                rd::rd_kafka_DescribeAcls(self.ptr(), filter.ptr(), options.ptr(), queue);
            }
            Ok(())
        })?;
        let response = pending.response().await?;
        // SAFETY: the response is valid and owns all the data read here. librdkafka maps operations and permissions
        // that it does not know to a variant of their enums.
        unsafe {
            let mut count = 0;
            let result = rd::rd_kafka_event_DescribeAcls_result(response.ptr());
            let acls = rd::rd_kafka_DescribeAcls_result_acls(result, &mut count);
            let acls = pointer_slice(acls.cast_const(), count).iter().filter_map(|acl| {
                let native_operation = rd::rd_kafka_AclBinding_operation(*acl);
                Some(TopicAcl {
                    topic: copy_c_string(rd::rd_kafka_AclBinding_name(*acl)),
                    is_prefix: rd::rd_kafka_AclBinding_resource_pattern_type(*acl) == PREFIXED,
                    principal: copy_c_string(rd::rd_kafka_AclBinding_principal(*acl)),
                    host: copy_c_string(rd::rd_kafka_AclBinding_host(*acl)),
                    operation: OPERATIONS.iter().find(|(_, native)| *native == native_operation)?.0,
                    allows: rd::rd_kafka_AclBinding_permission_type(*acl) == ALLOW,
                })
            });
            Ok(acls.collect())
        }
    }

    /// Creates ACLs, and returns the first error.
    pub(in crate::kafka) async fn create_topic_acls(&self, acls: &[TopicAcl], timeout: Duration) -> Result<()> {
        let op = Op::RD_KAFKA_ADMIN_OP_CREATEACLS;
        let pending = PendingRequest::start(self, op, "creating ACLs".into(), timeout, |options, queue| {
            let bindings = acls.iter().map(new_binding).collect::<Result<Vec<_>>>()?;
            let mut pointers: Vec<_> = bindings.iter().map(Owned::ptr).collect();
            // SAFETY: all arguments are valid during the call, which copies the bindings.
            unsafe { rd::rd_kafka_CreateAcls(self.ptr(), pointers.as_mut_ptr(), pointers.len(), options.ptr(), queue) };
            Ok(())
        })?;
        let response = pending.response().await?;
        // SAFETY: the response is valid and owns all the data read here.
        unsafe {
            let mut count = 0;
            let result = rd::rd_kafka_event_CreateAcls_result(response.ptr());
            let results = rd::rd_kafka_CreateAcls_result_acls(result, &mut count);
            for (acl, result) in acls.iter().zip(pointer_slice(results.cast_const(), count)) {
                let error = rd::rd_kafka_acl_result_error(*result);
                if !error.is_null() {
                    let what = format!("creating an ACL for topic {}", acl.topic);
                    let detail = copy_c_string(rd::rd_kafka_error_string(error));
                    check_code(ffi::rd_kafka_error_code(error), Code::RD_KAFKA_RESP_ERR_NO_ERROR, &what, &detail)?;
                }
            }
        }
        Ok(())
    }
}

fn new_binding(acl: &TopicAcl) -> Result<Owned<rd::rd_kafka_AclBinding_t>> {
    let (topic, principal) = (c_string("the topic name", &acl.topic)?, c_string("the principal", &acl.principal)?);
    let host = c_string("the host", &acl.host)?;
    let operation = OPERATIONS.iter().find(|(operation, _)| *operation == acl.operation);
    let mut text: [c_char; ERROR_TEXT_BYTES] = [0; ERROR_TEXT_BYTES];
    // SAFETY: the strings are valid and are copied, and the buffer has the given length.
    let binding = unsafe {
        rd::rd_kafka_AclBinding_new(
            TOPIC,
            topic.as_ptr(),
            if acl.is_prefix { PREFIXED } else { LITERAL },
            principal.as_ptr(),
            host.as_ptr(),
            operation.map_or(Acl::RD_KAFKA_ACL_OPERATION_UNKNOWN, |(_, native)| *native),
            if acl.allows { ALLOW } else { DENY },
            text.as_mut_ptr(),
            ERROR_TEXT_BYTES,
        )
    };
    Owned::new(binding, rd::rd_kafka_AclBinding_destroy)
}
