//! Token sources for OAUTHBEARER logins: OAuth, Amazon MSK IAM and Google Cloud.
