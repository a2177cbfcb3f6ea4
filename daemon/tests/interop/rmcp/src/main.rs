//! The official Rust client, driven like `client.mjs`. It lists tools and calls them.

use rmcp::{
    ServiceExt,
    transport::{StreamableHttpClientTransport, TokioChildProcess},
};
use serde_json::{Value, from_value, json};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

async fn run(job: &Value) -> Result<Value> {
    let client = match job["target"].as_str() {
        Some(url) => ().serve(StreamableHttpClientTransport::from_uri(url)).await?,
        None => {
            let words: Vec<String> = from_value(job["target"].clone())?;
            let mut command = tokio::process::Command::new(&words[0]);
            command.args(&words[1..]);
            ().serve(TokioChildProcess::new(command)?).await?
        }
    };
    let mut seen = vec![json!(client.list_all_tools().await?)];
    for step in job["steps"].as_array().into_iter().flatten() {
        let call = json!({ "name": step["tool"], "arguments": step["arguments"] });
        seen.push(json!(client.call_tool(from_value(call)?).await?));
    }
    client.cancel().await?;
    Ok(seen.into())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    for job in serde_json::from_reader::<_, Vec<Value>>(std::io::stdin())? {
        let seen = run(&job).await;
        println!(
            "{}",
            seen.unwrap_or_else(|error| json!([error.to_string()]))
        );
    }
    Ok(())
}
